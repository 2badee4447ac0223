//! Runs the tutorial on this host, with `trireme up`.

#[path = "../tutorial.rs"]
mod page;

use std::{env, fs, os::unix::fs::symlink, path::Path, process::Command};

use anyhow::Context as _;
use trireme_testkit::{Cluster, Options, trireme_binary};

#[test]
fn the_quick_sections_work_as_written() -> anyhow::Result<()> {
    run(&page::SLOW_SECTIONS)
}

#[test]
fn every_section_works_as_written() -> anyhow::Result<()> {
    run(&[])
}

fn run(skipped: &[&str]) -> anyhow::Result<()> {
    // The tutorial starts the cluster. This handle removes it after a failure.
    let cluster = Cluster::new(Options::default())?;
    let state = cluster.state();
    let checkout = state.parent().context("no parent")?.to_owned();
    fs::create_dir(&state)?;
    symlink(&state, checkout.join(".trireme"))?;
    symlink(Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples"), checkout.join("examples"))?;

    let binaries = [trireme_binary()?, cluster.kubectl_command(&[]).get_program().into()];
    let directories = binaries.iter().filter_map(|binary| binary.parent()).map(Path::to_owned);
    let path = env::join_paths(directories.chain(env::split_paths(&env::var_os("PATH").unwrap_or_default())))?;
    page::run("host", skipped, "", move || {
        let mut bash = Command::new("bash");
        bash.current_dir(&checkout).env("HOME", &checkout).env("PATH", &path);
        bash
    })
}
