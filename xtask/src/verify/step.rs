//! The steps of `verify`, and the tests of each.

use std::{collections::BTreeSet, fmt};

use anyhow::bail;
use clap::ValueEnum;

use super::commands;
use crate::{
    conformance::{self, Test, list},
    pass_list,
    test::{self, slow},
};

/// The SIG whose conformance tests run in both proxy modes.
pub(super) const NETWORK: &str = "sig-network";

/// The steps, in the order in which they run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Step {
    /// All conformance tests.
    Conformance,
    /// The conformance tests of sig-network again, with the proxies in iptables mode.
    Iptables,
    /// The conformance tests of sig-network again, on an IPv6-only cluster.
    Ipv6,
    /// Upstream's dual-stack tests.
    DualStack,
    /// Upstream's tests of dynamic resource allocation.
    Dra,
    /// Upstream's NetworkPolicy tests.
    Netpol,
    /// Upstream's tests beyond conformance.
    Extended,
    /// 500 faults of the store.
    Faults,
    /// The suites `simulations`, `compose`, `e2e` and `s3` of `cargo xtask test`.
    Suites,
    /// The `slow` suite of `cargo xtask test`.
    Slow,
    /// The tests that have commands of their own: drop-in, envtest, kind, soak, bare, install-test, dockerfile and vm.
    Commands,
}

impl Step {
    /// Its tests and its pass list. A step that passes or fails as a whole has one test, named after the step.
    pub(super) fn tests(self) -> anyhow::Result<(Vec<Test>, BTreeSet<String>)> {
        let name = self.to_string();
        let (mut tests, list_name) = match self {
            Self::Conformance | Self::Iptables | Self::Ipv6 => (list::all()?, None),
            Self::DualStack | Self::Dra | Self::Netpol | Self::Extended => {
                (list::from_file(&name)?, Some(name.as_str()))
            }
            Self::Faults => return Ok(all_required([name])),
            Self::Suites => return Ok(all_required(test::verified_suites())),
            Self::Slow => return Ok(all_required(slow::parts().map(str::to_owned))),
            Self::Commands => return Ok(all_required(commands::names().map(str::to_owned))),
        };
        let path = conformance::pass_list_path(list_name);
        let mut listed = pass_list::read(&path)?;
        if let Some(unknown) = listed.iter().find(|name| !tests.iter().any(|test| test.name == **name)) {
            bail!("{}: there is no test {unknown}", path.display());
        }
        if matches!(self, Self::Iptables | Self::Ipv6) {
            tests.retain(|test| test.group() == NETWORK);
            listed.retain(|name| tests.iter().any(|test| test.name == *name));
        }
        Ok((tests, listed))
    }

    /// How many tests run concurrently. Each NetworkPolicy test starts up to nine Pods.
    pub(super) fn processes(self) -> u8 {
        if self == Self::Netpol { 3 } else { conformance::DEFAULT_PROCESSES }
    }

    pub(super) fn proxy_mode(self) -> Option<&'static str> {
        (self == Self::Iptables).then_some("iptables")
    }

    pub(super) fn ip_family(self) -> Option<&'static str> {
        (self == Self::Ipv6).then_some("ipv6").or((self == Self::DualStack).then_some("dual"))
    }
}

/// Tests of these names, and a pass list that has each of them.
fn all_required(names: impl IntoIterator<Item = String>) -> (Vec<Test>, BTreeSet<String>) {
    names.into_iter().map(|name| (Test::named(&name), name)).unzip()
}

impl fmt::Display for Step {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_possible_value().map_or(Ok(()), |value| formatter.write_str(value.get_name()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_step_has_a_pass_list_of_its_own_tests() {
        for step in Step::value_variants() {
            assert!(!step.tests().unwrap().1.is_empty(), "{step}");
        }
        let (tests, listed) = Step::Iptables.tests().unwrap();
        assert_eq!((tests.len(), listed.len()), (47, 47), "sig-network's conformance tests in Kubernetes 1.37.2");
    }
}
