//! What CI runs.

use std::process::Command;

use anyhow::anyhow;

use crate::{
    build, conformance, docker, golden, images, lint, paths,
    run::{command, run},
    setup, tools,
};

/// Lints, every crate's tests, the tests of the whole, the quick conformance tests, the golden records. One profile and one
/// set of features for all, so that what they link is compiled once.
pub(crate) fn all() -> anyhow::Result<()> {
    setup::with_clients()?;
    // The first time, Go programs are built for some minutes: beside what cargo does.
    std::thread::scope(|scope| {
        let docker = scope.spawn(setup::docker);
        lint::run()?;
        build::everything()?;
        images::run()?;
        docker.join().map_err(|_| anyhow!("setup of Docker panicked"))?
    })?;
    nextest(&["-E", "not package(trireme-tests)"])?;
    nextest(&["-E", "package(trireme-tests)"])?;
    in_docker(&[])?;
    conformance::gate()?;
    if paths::golden().is_none() {
        println!("test: no golden records here (TRIREME_GOLDEN, by default ../shared/golden): they were not replayed");
        return Ok(());
    }
    golden::replay(&golden::Options::default())
}

/// The tests of the whole. They need root and containerd.
pub(crate) fn e2e(arguments: &[String]) -> anyhow::Result<()> {
    setup::with_clients()?;
    build::everything()?;
    images::run()?;
    let mut all = vec!["-E", "package(trireme-tests)"];
    all.extend(arguments.iter().map(String::as_str));
    nextest(&all)
}

/// The tests of the whole with components of Kubernetes in place of ours. They need root.
pub(crate) fn drop_in(arguments: &[String]) -> anyhow::Result<()> {
    tools::COMPONENTS.iter().try_for_each(tools::GoProgram::ensure)?;
    setup::with_clients()?;
    build::everything()?;
    images::run()?;
    let mut tests = tests(&["-E", "package(trireme-tests) and test(/^drop_in::/)", "--run-ignored", "only"]);
    for program in &tools::COMPONENTS {
        tests.env(program.variable(), program.path());
    }
    run(tests.args(arguments))
}

/// The tests of docker-compose.yml. They need root.
pub(crate) fn compose(arguments: &[String]) -> anyhow::Result<()> {
    setup::run()?;
    setup::docker()?;
    build::everything()?;
    in_docker(&arguments.iter().map(String::as_str).collect::<Vec<_>>())
}

fn in_docker(arguments: &[&str]) -> anyhow::Result<()> {
    let engine = docker::with_images()?;
    let mut command = engine.command(paths::tool("cargo-nextest"));
    command.args(NEXTEST).args(["--ignore-default-filter", "-E", "package(trireme-tests) and binary(compose)"]);
    run(command.args(arguments))
}

const NEXTEST: [&str; 5] = ["nextest", "run", "--locked", "--workspace", "--no-fail-fast"];

fn nextest(arguments: &[&str]) -> anyhow::Result<()> {
    run(&mut tests(arguments))
}

fn tests(arguments: &[&str]) -> Command {
    let mut command = command(paths::tool("cargo-nextest"));
    command.args(NEXTEST).args(arguments).env("TRIREME_BIN", build::TESTED.folder());
    command
}
