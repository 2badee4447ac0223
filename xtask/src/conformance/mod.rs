//! Runs upstream's conformance tests against `trireme up`.
//!
//! `tests/conformance/tests.tsv` lists each test with its duration on Kubernetes and its requirements. `passed.ledger`
//! is the pass list. The test binaries and images (the [`Kit`]) are built into the cache.

pub(crate) mod container;
mod kit;
pub(crate) mod list;
mod nodes;
mod states;
mod stock_network;
mod suite;
mod testbed;

use std::{collections::BTreeSet, env, fs, path::PathBuf};

use anyhow::{Context as _, bail};

use self::kit::{Images, Kit};
pub(crate) use self::{list::Test, suite::Outcome, testbed::Testbed};
use crate::{
    host, netns,
    pass_list::{self, Coverage},
    paths, setup, test,
    tools::{CONTAINERD, GoBinary, Tool},
};

pub(crate) const DEFAULT_PROCESSES: u8 = 5;

/// Which tests to run, and how.
#[derive(clap::Args, Default)]
pub(crate) struct Options {
    /// Run only these groups, such as `sig-cli`.
    groups: Vec<String>,
    /// Run only the tests that CI runs: those that need no node and take seconds.
    #[arg(long)]
    quick: bool,
    /// Run the tests of `extended.txt`, which are not conformance tests. Some of them change their node, so the cluster
    /// runs in a container.
    #[arg(long, conflicts_with = "quick")]
    extended: bool,
    /// Run upstream's NetworkPolicy tests for TCP and UDP, which are listed in `netpol.txt`.
    #[arg(long, conflicts_with_all = ["quick", "extended"])]
    netpol: bool,
    /// Run upstream's tests of generally available DRA features, which are listed in `dra.txt`.
    #[arg(long, conflicts_with_all = ["quick", "extended", "netpol", "stock_network"])]
    dra: bool,
    /// Run upstream's dual-stack tests, which are listed in `dual-stack.txt`, on a dual-stack cluster.
    #[arg(long, conflicts_with_all = ["quick", "extended", "netpol", "dra", "stock_network", "ipv6"])]
    dual_stack: bool,
    /// Run the tests on an IPv6-only cluster.
    #[arg(long, conflicts_with_all = ["stock_network", "update"])]
    ipv6: bool,
    /// The proxy mode of the nodes.
    #[arg(long, value_name = "MODE", value_parser = ["nftables", "iptables"])]
    proxy_mode: Option<String>,
    /// Run kube-proxy, CoreDNS and the reference CNI plugins in place of the built-in components.
    #[allow(clippy::doc_markdown, reason = "this is help text")]
    #[arg(long, conflicts_with_all = ["quick", "extended", "netpol", "proxy_mode", "update"])]
    stock_network: bool,
    /// Run only the tests whose names contain this text. Repeatable.
    #[arg(long, value_name = "TEXT")]
    filter: Vec<String>,
    /// Add newly passing tests to the pass list.
    #[arg(long)]
    update: bool,
    /// Run nothing, but count upstream's tests by state, and list those that have none.
    #[arg(long, exclusive = true)]
    states: bool,
    /// Number of tests to run concurrently.
    #[arg(long, value_name = "N", default_value_t = DEFAULT_PROCESSES, value_parser = clap::value_parser!(u8).range(1..))]
    processes: u8,
}

impl Options {
    /// The name of the chosen list and of its pass list; `None` for the conformance tests.
    fn list_name(&self) -> Option<&'static str> {
        let lists =
            [(self.extended, "extended"), (self.netpol, "netpol"), (self.dra, "dra"), (self.dual_stack, "dual-stack")];
        lists.into_iter().find_map(|(is_chosen, name)| is_chosen.then_some(name))
    }

    fn includes(&self, test: &Test) -> bool {
        (self.groups.is_empty() || self.groups.iter().any(|group| group == test.group()))
            && (!self.quick || test.is_quick())
            && test.matches(&self.filter)
    }

    fn coverage(&self) -> Coverage {
        let is_complete = !self.quick && self.groups.is_empty() && self.filter.is_empty();
        if is_complete { Coverage::Complete } else { Coverage::Partial }
    }

    fn select<'a>(&self, all: &'a [Test]) -> anyhow::Result<Vec<&'a Test>> {
        let groups: BTreeSet<&str> = all.iter().map(Test::group).collect();
        let selected: Vec<&Test> = all.iter().filter(|test| self.includes(test)).collect();
        if selected.is_empty() || self.groups.iter().any(|group| !groups.contains(group.as_str())) {
            bail!("no such tests; the groups are {}", groups.into_iter().collect::<Vec<_>>().join(", "));
        }
        Ok(selected)
    }
}

/// `cargo xtask conformance`.
pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    if options.states {
        return states::print();
    }
    let all = options.list_name().map_or_else(list::all, list::from_file)?;
    let tests = options.select(&all)?;
    if !container::is_inside() {
        if options.dra { prepare_nodes(Images::Dra) } else { prepare(&tests) }?;
        if options.stock_network {
            stock_network::prepare()?;
        }
        // The build replaces this binary, whose path is then unknown.
        let xtask = env::current_exe()?;
        test::build_tests()?;
        if options.extended {
            return container::exec(&xtask, env::args_os().skip(1));
        }
    }
    netns::isolated(|| execute(options.list_name().unwrap_or("tests"), &tests, options))
}

/// Builds what these tests need, apart from Trireme.
pub(crate) fn prepare(tests: &[&Test]) -> anyhow::Result<()> {
    if need_nodes(tests) { prepare_nodes(Images::All) } else { prepare_quick() }
}

/// Builds what the tests with nodes need.
fn prepare_nodes(images: Images) -> anyhow::Result<()> {
    setup::require(host::is_root(), "tests with nodes need root; try `cargo xtask conformance --quick`")?;
    prepare_quick()?;
    setup::run()?;
    CONTAINERD.iter().try_for_each(GoBinary::ensure)?;
    Kit::in_cache().ensure_images(images)
}

/// Builds what [`run_sample`] needs.
pub(crate) fn prepare_sample() -> anyhow::Result<()> {
    prepare_nodes(Images::Sample)
}

/// Runs the tests of `sample.txt`: a few of each SIG, all of which start Pods.
pub(crate) fn run_sample() -> anyhow::Result<()> {
    let tests = list::from_file("sample")?;
    let filter = tests.iter().map(|test| test.name.clone()).collect();
    let options = Options { filter, processes: DEFAULT_PROCESSES, ..Options::default() };
    netns::isolated(|| execute("sample", &options.select(&tests)?, &options))
}

/// Builds what the tests without nodes need.
pub(crate) fn prepare_quick() -> anyhow::Result<()> {
    netns::prepare()?;
    Kit::in_cache().ensure_tests()?;
    Tool::KUBECTL.ensure()
}

/// Runs the tests that need no node and take seconds.
pub(crate) fn run_quick() -> anyhow::Result<()> {
    let options = Options { quick: true, processes: DEFAULT_PROCESSES, ..Options::default() };
    netns::isolated(|| execute("quick", &options.select(&list::all()?)?, &options))
}

fn need_nodes(tests: &[&Test]) -> bool {
    tests.iter().any(|test| test.needs("nodes"))
}

/// The pass list of a list of tests; `None` for the conformance tests.
pub(crate) fn pass_list_path(list_name: Option<&str>) -> PathBuf {
    paths::root().join(format!("tests/conformance/{}.ledger", list_name.unwrap_or("passed")))
}

/// Runs the tests with their log in `conformance/NAME` of the target directory. Concurrent runs need different names.
fn execute(name: &str, tests: &[&Test], options: &Options) -> anyhow::Result<()> {
    let testbed = match options.stock_network {
        true => Testbed::with_stock_network()?,
        false => {
            let family = options.dual_stack.then_some("dual").or(options.ipv6.then_some("ipv6"));
            Testbed::start(tests, options.proxy_mode.as_deref(), family)?
        }
    };
    let directory = paths::target().join("conformance").join(name);
    // The previous run's report must not be mistaken for this one's.
    if directory.exists() {
        fs::remove_dir_all(&directory).with_context(|| directory.display().to_string())?;
    }
    let results = testbed.run(&directory, tests, options.processes)?;
    let passed = results.into_iter().filter_map(|(name, outcome)| (outcome == Outcome::Passed).then_some(name));
    let passed = BTreeSet::from_iter(passed);
    print!("{}", list::table(tests, &passed));
    let results = tests.iter().map(|test| (test.name.clone(), passed.contains(&test.name))).collect();
    pass_list::check(&pass_list_path(options.list_name()), &results, options.coverage(), options.update)
}
