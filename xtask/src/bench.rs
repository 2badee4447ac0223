//! `cargo xtask bench`: black-box benchmarks of the release build.

use crate::{
    build::{self, Profile},
    paths,
    run::{cargo, command, run as execute},
    tools::{ETCD, ETCD_BENCHMARK, GoBinary, KUBE_APISERVER, KUBE_CONTROLLER_MANAGER, KUBE_PROXY, KUBE_SCHEDULER},
};

/// Builds what is missing and prints the tables that `arguments` select (`node` by default).
pub(crate) fn run(arguments: &[String]) -> anyhow::Result<()> {
    let wants_help = arguments.iter().any(|argument| matches!(argument.as_str(), "help" | "--help" | "-h"));
    let baselines = arguments.first().map(|benchmark| baselines_for(benchmark)).unwrap_or_default();
    if !baselines.is_empty() && !wants_help {
        return run_with_baselines(arguments, baselines);
    }
    if arguments.first().is_some_and(|benchmark| benchmark == "console") {
        crate::setup::web::browser()?;
    }
    if !wants_help {
        build::services(Profile::Release)?;
    }
    // Use the workspace's feature set, so that the test build is reused.
    execute(cargo().args(["build", "--locked", "--workspace", "--bin", "figures"]))?;
    let mut bench = command(paths::target().join("debug/figures"));
    if arguments.is_empty() {
        bench.arg("node");
    }
    execute(bench.args(arguments).env("TRIREME_BIN", Profile::Release.directory()))
}

/// The upstream binaries that a benchmark compares Trireme with.
fn baselines_for(benchmark: &str) -> &'static [GoBinary] {
    match benchmark {
        "api" | "envtest" => &[ETCD, KUBE_APISERVER],
        "scheduler" => &[KUBE_SCHEDULER],
        "store" => &[ETCD, ETCD_BENCHMARK],
        "control-plane" => &[ETCD, KUBE_APISERVER, KUBE_CONTROLLER_MANAGER, KUBE_SCHEDULER],
        "proxy" => &[KUBE_PROXY],
        _ => &[],
    }
}

/// Runs the benchmark against its upstream baselines, which are built on first use.
fn run_with_baselines(arguments: &[String], baselines: &[GoBinary]) -> anyhow::Result<()> {
    build::services(Profile::Release)?;
    // The load generator shares the CPUs with the servers, so it is built with optimization.
    execute(cargo().args(["build", "--locked", "--release", "--package", "trireme-load-tests"]))?;
    baselines.iter().try_for_each(GoBinary::ensure)?;
    let mut bench = command(Profile::Release.directory().join("figures"));
    bench.env("TRIREME_BIN", Profile::Release.directory());
    bench.envs(baselines.iter().map(|peer| (peer.env_var(), peer.path())));
    execute(bench.args(arguments))
}
