//! `cargo xtask bench`: black-box benchmarks of the release build.

use crate::{
    build::{self, Profile},
    paths,
    run::{cargo, command, run as execute},
    tools,
};

/// Builds what is missing and prints the tables that `arguments` select (`node` by default).
pub(crate) fn run(arguments: &[String]) -> anyhow::Result<()> {
    let wants_help = arguments.iter().any(|word| matches!(word.as_str(), "help" | "--help" | "-h"));
    if arguments.first().is_some_and(|what| what == "api") && !wants_help {
        return beside_kubernetes(arguments);
    }
    build::services(Profile::Release)?;
    // Use the workspace's feature set, so that the test build is reused.
    execute(cargo().args(["build", "--locked", "--workspace", "--bin", "figures"]))?;
    let mut figures = command(paths::target().join("debug/figures"));
    if arguments.is_empty() {
        figures.arg("node");
    }
    execute(figures.args(arguments).env("TRIREME_BIN", Profile::Release.directory()))
}

/// Runs the benchmark with etcd and kube-apiserver, which are built on first use.
fn beside_kubernetes(arguments: &[String]) -> anyhow::Result<()> {
    build::services(Profile::Release)?;
    // The load generator shares the CPUs with the servers, so it must use little of them.
    execute(cargo().args(["build", "--locked", "--release", "--package", "trireme-load-tests"]))?;
    [tools::ETCD, tools::KUBE_APISERVER].iter().try_for_each(tools::GoProgram::ensure)?;
    let mut figures = command(Profile::Release.directory().join("figures"));
    figures.env("TRIREME_BIN", Profile::Release.directory());
    figures.env("ETCD", tools::ETCD.path()).env("KUBE_APISERVER", tools::KUBE_APISERVER.path());
    execute(figures.args(arguments))
}
