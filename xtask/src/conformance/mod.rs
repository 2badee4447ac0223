//! The upstream conformance tests of Kubernetes, against a cluster of `trireme up`.
//!
//! `tests/conformance/tests.tsv` says which tests there are, how long real Kubernetes took for each, and what it needs;
//! `passed.ledger` beside it which of them passed, and only grows. The tests themselves are upstream's programs: a [`Kit`]
//! that lies outside the repository.

mod kit;
mod list;
mod nodes;
mod suite;

use std::collections::BTreeSet;

use anyhow::bail;

use self::{kit::Kit, list::Test, nodes::Nodes, suite::Suite};
use crate::{build, cluster::Cluster, images, ledger, paths, setup};

/// More than this many lost at once are no accident.
const MOST_AGAIN: usize = 20;

/// Which tests to run, and how.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// Only the tests of these groups, such as `sig-cli`.
    groups: Vec<String>,
    /// Only the tests that CI runs: those that need no node and take seconds.
    #[arg(long)]
    quick: bool,
    /// Writes what passes for the first time into the ledger.
    #[arg(long)]
    update: bool,
    /// How many tests run side by side.
    #[arg(long, value_name = "N", default_value_t = SIDE_BY_SIDE, value_parser = clap::value_parser!(u8).range(1..))]
    processes: u8,
}

const SIDE_BY_SIDE: u8 = 5;

impl Options {
    fn wants(&self, test: &Test) -> bool {
        (self.groups.is_empty() || self.groups.iter().any(|group| group == test.group()))
            && (!self.quick || test.is_quick())
    }
}

/// Builds what is missing, the kit too, and runs the tests.
///
/// # Errors
/// Something cannot be built or started, or a test of the ledger does not pass any more.
pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    setup::run()?;
    build::everything()?;
    images::run()?;
    hold(&Kit::made()?, options)
}

/// The quick tests, if there are recipes for the kit.
///
/// # Errors
/// As [`run`].
pub(crate) fn gate() -> anyhow::Result<()> {
    if paths::conformance().is_none() {
        println!("test: no recipes of the conformance tests here (TRIREME_CONFORMANCE): none was run");
        return Ok(());
    }
    hold(&Kit::made()?, &Options { groups: vec![], quick: true, update: false, processes: SIDE_BY_SIDE })
}

fn hold(kit: &Kit, options: &Options) -> anyhow::Result<()> {
    let all = list::all()?;
    let wanted: Vec<&Test> = all.iter().filter(|test| options.wants(test)).collect();
    if wanted.is_empty() {
        let groups: BTreeSet<&str> = all.iter().map(Test::group).collect();
        bail!("no such tests; the groups are {}", groups.into_iter().collect::<Vec<_>>().join(", "));
    }
    let nodes = if wanted.iter().any(|test| test.needs("nodes")) { Some(Nodes::prepare(kit)?) } else { None };
    let arguments = nodes.as_ref().map_or_else(|| vec!["--nodes=0".to_owned()], Nodes::arguments);
    let cluster = Cluster::up(arguments)?;
    let _registry = nodes.map(|nodes| nodes.serve(&cluster)).transpose()?;
    let suite = Suite { kit, kubeconfig: cluster.kubeconfig(), output: paths::target().join("conformance") };

    let mut passed = suite.run("tests", &wanted, options.processes)?;
    let file = paths::root().join("tests/conformance/passed.ledger");
    let known = ledger::read(&file)?;
    let lost: Vec<&Test> =
        wanted.iter().filter(|test| known.contains(&test.name) && !passed.contains(&test.name)).copied().collect();
    if !lost.is_empty() && lost.len() <= MOST_AGAIN {
        println!("conformance: {} of the ledger did not pass: once more, one after another", lost.len());
        passed.extend(suite.run("again", &lost, 1)?);
    }
    print!("{}", list::table(&wanted, &passed));
    // What was left out this time is neither lost nor found.
    passed.extend(known.into_iter().filter(|name| !wanted.iter().any(|test| test.name == *name)));
    ledger::check(&file, &passed, options.update)
}
