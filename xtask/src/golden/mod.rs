//! Replays recordings of Kubernetes and etcd against Trireme, and checks the pass lists in `tests/golden`.

mod documents;
mod fast_path;
mod protobuf;
mod replay;
mod situations;
mod store;

use std::{fs, path::PathBuf, thread};

use anyhow::{Context as _, ensure};

use crate::{
    cluster::Cluster,
    netns,
    pass_list::{self, Coverage, Results},
    paths,
    setup::{self, Unavailable},
};

/// What to replay.
#[derive(clap::Args, Default)]
pub(crate) struct Options {
    /// Add newly passing cases to the pass lists.
    #[arg(long)]
    update: bool,
    /// Replay only these groups of exchanges or situations, by file name prefix (`01`, `03-verbs`, `job`).
    #[arg(long, value_delimiter = ',')]
    groups: Vec<String>,
    /// Replay only this kind of recording [default: all except situations].
    #[arg(long)]
    only: Option<Kind>,
    /// Replay only the cases whose name matches this regular expression.
    #[arg(long, value_name = "REGEX", requires = "only")]
    filter: Option<String>,
    /// Number of situations (controller and scheduler scenarios) to run concurrently [default: 8].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..))]
    jobs: Option<u8>,
    /// Number of controller workers to run the situations against [default: 4].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..))]
    workers: Option<u8>,
    /// Print the differences of the first N failing cases in each group.
    #[arg(long, value_name = "N", default_value_t = 0)]
    fail: usize,
    /// Write the differences of the exchanges or situations to this file, as JSON lines.
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Kind {
    /// Upstream's JSON and protobuf fixtures ($TRIREME_GOLDEN).
    Protobuf,
    /// Upstream's discovery, OpenAPI, version and health documents ($TRIREME_GOLDEN).
    Documents,
    /// Requests to kube-apiserver and its responses.
    Exchanges,
    /// Requests to etcd and its responses.
    Store,
    /// Scenarios for the controllers and the scheduler, with simulated kubelets.
    Situations,
}

const UPSTREAM: [Kind; 2] = [Kind::Protobuf, Kind::Documents];
const RECORDED: [Kind; 2] = [Kind::Exchanges, Kind::Store];
/// The number of exchanges that run concurrently, where they share no state.
const EXCHANGE_JOBS: u8 = 8;

impl Options {
    fn validate(&self) -> anyhow::Result<()> {
        let is_situations = self.only == Some(Kind::Situations);
        ensure!(self.jobs.is_none() || is_situations, "--jobs requires --only situations");
        ensure!(self.workers.is_none() || is_situations, "--workers requires --only situations");
        ensure!(self.filter.is_none() || self.only != Some(Kind::Protobuf), "--filter does not apply to protobuf");
        Ok(())
    }

    /// Whether every case of a kind is selected.
    fn is_complete(&self) -> bool {
        self.filter.is_none() && self.groups.is_empty()
    }

    /// Checks results against the pass list with this name.
    fn check(&self, name: &str, results: &Results) -> anyhow::Result<()> {
        let coverage = if self.is_complete() { Coverage::Complete } else { Coverage::Partial };
        pass_list::check(&pass_list_file(name), results, coverage, self.update)
    }
}

/// `cargo xtask golden`.
pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    options.validate()?;
    prepare()?;
    if let Some(kind) = options.only {
        return replay_all(&[kind], options);
    }
    match upstream_files() {
        Ok(_) => replay_all(&[UPSTREAM, RECORDED].concat(), options),
        Err(error) if error.is::<Unavailable>() => {
            let result = replay_all(&RECORDED, options);
            println!("golden: skipped protobuf and documents: {error}");
            result
        }
        Err(error) => Err(error),
    }
}

/// Installs what the replay scripts need.
pub(crate) fn prepare() -> anyhow::Result<()> {
    netns::prepare()?;
    setup::python()
}

/// Replays the exchanges and the store cases.
pub(crate) fn replay_recorded() -> anyhow::Result<()> {
    replay_all(&RECORDED, &Options { fail: 3, ..Options::default() })
}

/// Replays the situations against the default number of workers.
pub(crate) fn replay_situations() -> anyhow::Result<()> {
    replay_all(&[Kind::Situations], &Options { fail: 3, ..Options::default() })
}

/// Compares Trireme with upstream's protobuf fixtures and API documents.
pub(crate) fn replay_upstream() -> anyhow::Result<()> {
    replay_all(&UPSTREAM, &Options::default())
}

/// The directory with upstream's files, or [`Unavailable`] if none is configured.
pub(crate) fn upstream_files() -> anyhow::Result<PathBuf> {
    let unset = || Unavailable("TRIREME_GOLDEN is not set (see docs/contributing/testing.md)".to_owned());
    let directory = paths::upstream_files().ok_or_else(unset)?;
    for path in ["protobuf", "documents"].map(|name| directory.join(name)) {
        ensure!(path.is_dir(), "TRIREME_GOLDEN: {} is not a directory", path.display());
    }
    Ok(directory)
}

/// Replays the kinds concurrently, each against servers of its own.
fn replay_all(kinds: &[Kind], options: &Options) -> anyhow::Result<()> {
    concurrently(kinds, |kind| match kind {
        Kind::Protobuf => protobuf::replay(&upstream_files()?, options),
        Kind::Documents => netns::isolated(|| documents::replay(&upstream_files()?, options)),
        Kind::Exchanges => netns::isolated(|| replay_exchanges(options)),
        Kind::Store => concurrently(&[1, 3], |members| netns::isolated(|| store::replay(*members, options))),
        Kind::Situations => netns::isolated(|| situations::replay(options)),
    })
}

fn concurrently<T: Sync>(items: &[T], work: impl Fn(&T) -> anyhow::Result<()> + Sync) -> anyhow::Result<()> {
    let work = &work;
    thread::scope(|scope| {
        let threads: Vec<_> = items.iter().map(|item| scope.spawn(move || work(item))).collect();
        crate::run::combine_errors(threads.into_iter().map(crate::run::join))
    })
}

fn replay_exchanges(options: &Options) -> anyhow::Result<()> {
    let mut command = replay::command_for_groups("exchanges", options)?;
    command.arg(format!("--jobs={EXCHANGE_JOBS}"));
    let report = fast_path::Report::new()?;
    let cluster = start_api_server(&[report.flag()])?;
    let results = replay::run_cases(command.arg("--kubeconfig").arg(cluster.kubeconfig()))?;

    // Few exchanges repeat a Pod. The API server's own tests send each of their Pods several times.
    let fast_path = report.check("exchanges", fast_path::Replicas::Optional);
    crate::run::combine_errors([fast_path, options.check("exchanges", &results)])
}

/// Starts an API server and its store. The exchanges and documents were recorded without controllers.
fn start_api_server(flags: &[String]) -> anyhow::Result<Cluster> {
    Cluster::up(["--only=store,apiserver", "--store-members=1"].into_iter().chain(flags.iter().map(String::as_str)))
}

/// The loopback address of the `n`th replica of a component (from 1). `suffix` selects one of its ports.
fn address(cluster: &Cluster, component: &str, n: u8, suffix: &str) -> anyhow::Result<String> {
    let file = cluster.state_dir().join("ports.json");
    let text = fs::read_to_string(&file).with_context(|| file.display().to_string())?;
    let ports: serde_json::Value = serde_json::from_str(&text)?;
    let name = if n == 1 { format!("{component}{suffix}") } else { format!("{component}-{n}{suffix}") };
    let port = ports[&name].as_u64().with_context(|| format!("ports.json has no entry for {name}"))?;
    Ok(format!("127.0.0.1:{port}"))
}

fn pass_list_file(name: &str) -> PathBuf {
    directory().join(format!("{name}.ledger"))
}

fn directory() -> PathBuf {
    paths::root().join("tests/golden")
}
