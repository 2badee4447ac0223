//! `cargo xtask bench`: the release build, measured from outside.

use crate::{
    build::{self, Profile},
    paths,
    run::{cargo, command, run as execute},
    tools,
};

/// Builds what is missing and prints the tables that `arguments` ask for (`node` if nothing).
pub(crate) fn run(arguments: &[String]) -> anyhow::Result<()> {
    let asks = arguments.iter().any(|word| matches!(word.as_str(), "help" | "--help" | "-h"));
    if arguments.first().is_some_and(|what| what == "api") && !asks {
        return beside_kubernetes(arguments);
    }
    build::services(Profile::Release)?;
    // With the features that the workspace has: what was built for the tests is used again.
    execute(cargo().args(["build", "--locked", "--workspace", "--bin", "figures"]))?;
    let mut figures = command(paths::target().join("debug/figures"));
    if arguments.is_empty() {
        figures.arg("node");
    }
    execute(figures.args(arguments).env("TRIREME_BIN", Profile::Release.folder()))
}

/// The same with etcd and kube-apiserver at hand, which are built the first time.
fn beside_kubernetes(arguments: &[String]) -> anyhow::Result<()> {
    build::services(Profile::Release)?;
    // What makes the load shares the cores with what is measured: it is to take little of them.
    execute(cargo().args(["build", "--locked", "--release", "--package", "trireme-load-tests"]))?;
    [tools::ETCD, tools::KUBE_APISERVER].iter().try_for_each(tools::GoProgram::ensure)?;
    let mut figures = command(Profile::Release.folder().join("figures"));
    figures.env("TRIREME_BIN", Profile::Release.folder());
    figures.env("ETCD", tools::ETCD.path()).env("KUBE_APISERVER", tools::KUBE_APISERVER.path());
    execute(figures.args(arguments))
}
