//! Which Rust tests belong to which suite, as nextest filter expressions.

use std::{fs, path::PathBuf, process::Command};

use crate::{
    build, docker, netns, paths,
    run::{cargo, command, output, run},
    tools::Tool,
};

pub(super) const E2E: &str = "package(trireme-tests) and kind(test)";
pub(super) const DROP_IN: &str = "package(trireme-tests) and test(/^drop_in::/)";
const COMPOSE: &str = "package(trireme-tests) and binary(compose)";
/// The Compose test that CI always runs.
pub(super) const COMPOSE_MAIN: &str = "test(/^main_use::/)";
/// The modules of the end-to-end tests that CI always runs. They need no tools but kubectl and Helm.
const E2E_MAIN: [&str; 16] = [
    "advisories",
    "apply",
    "clients::helm",
    "clients::kube_rs",
    "custom_resources",
    "dns",
    "docs",
    "first_run",
    "helm_chart::values",
    "history",
    "other_directory",
    "released_data",
    "streams",
    "trace",
    "tutorial",
    "version",
];
/// The packages whose ignored tests read `$TRIREME_GOLDEN`.
pub(super) const UPSTREAM: &str = "package(trireme-kinds) or package(trireme-apiserver)";
/// The module whose ignored tests need a cgroup v2 mount.
pub(super) const CGROUP_V2: &str = "package(trireme-cli) and test(/^up::container::/)";
/// The module whose ignored test needs an S3 server.
pub(super) const S3: &str = "package(trireme-tests) and test(/^backup_schedule::/)";

/// The main modules, and these others.
pub(super) fn e2e_main(others: &[String]) -> String {
    let modules = Vec::from_iter(others.iter().map(String::as_str).chain(E2E_MAIN));
    format!("{E2E} and test(/^({})::/)", modules.join("|"))
}

/// The nextest profiles in `.config/nextest.toml`.
#[derive(Clone, Copy)]
pub(super) enum Profile {
    Default,
    System,
    E2e,
    Compose,
}

impl Profile {
    /// Its name, and how many tests run at once. Most of them wait for other processes, so that is more than one per
    /// core.
    fn settings(self) -> (&'static str, usize) {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        match self {
            Self::Default => ("default", 2),
            Self::System => ("system", 3),
            // Each cluster takes about 1 GiB.
            Self::E2e => ("e2e", (cores + 1).min(6)),
            Self::Compose => ("compose", 2),
        }
    }
}

/// Installs nextest, and downloads the crates that its `cargo metadata` call reads: tests run without a network.
pub(super) fn prepare() -> anyhow::Result<()> {
    netns::prepare()?;
    Tool::NEXTEST.ensure()?;
    run(cargo().args(["fetch", "--quiet", "--locked"]))
}

/// Records the built test binaries. Runs read this list and do not call cargo, whose lock clippy may hold.
pub(super) fn list_binaries() -> anyhow::Result<()> {
    let mut list = command(paths::tool("cargo-nextest"));
    list.args(["nextest", "list", "--locked", "--workspace", "--list-type=binaries-only", "--message-format=json"]);
    fs::create_dir_all(paths::target().join("nextest"))?;
    fs::write(metadata("binaries"), output(list.arg("--cargo-quiet"))?)?;
    Ok(fs::write(metadata("cargo"), output(cargo().args(["metadata", "--locked", "--format-version=1"]))?)?)
}

fn metadata(name: &str) -> PathBuf {
    paths::target().join(format!("nextest/{name}-metadata.json"))
}

/// A command that runs the tests matching `filter`, after [`list_binaries`].
pub(super) fn select(profile: Profile, filter: &str) -> Command {
    configure(command(paths::tool("cargo-nextest")), profile, filter)
}

/// A command that runs the `#[ignore]`d tests matching `filter`.
pub(super) fn select_ignored(filter: &str) -> Command {
    let mut nextest = select(Profile::Default, filter);
    nextest.args(["--run-ignored", "only"]);
    nextest
}

/// Runs the Compose tests that match `filter` against a private Docker Engine, which has its own network namespace.
pub(super) fn compose(filter: &str, arguments: &[String]) -> anyhow::Result<()> {
    let engine = docker::start_engine_with_images()?;
    let nextest = engine.command(paths::tool("cargo-nextest"));
    let mut nextest = configure(nextest, Profile::Compose, &format!("{COMPOSE} and {filter}"));
    run(nextest.arg("--ignore-default-filter").args(arguments))
}

/// Runs the tests of the node image for kind, against a private Docker Engine too.
pub(super) fn kind(arguments: &[String]) -> anyhow::Result<()> {
    let engine = docker::kind::start_engine(build::Profile::Dev, &[])?;
    let nextest = docker::kind::command_in(&engine, paths::tool("cargo-nextest"));
    let mut nextest = configure(nextest, Profile::Default, "package(trireme-tests) and binary(kind)");
    run(nextest.args(["--ignore-default-filter", "--test-threads=1"]).args(arguments))
}

fn configure(mut nextest: Command, profile: Profile, filter: &str) -> Command {
    let (profile, threads) = profile.settings();
    nextest.args(["nextest", "run", "--no-fail-fast", "--no-tests=fail", "-E", filter]);
    // As variables, so that the user's arguments override them.
    nextest.env("NEXTEST_PROFILE", profile).env("NEXTEST_TEST_THREADS", threads.to_string());
    nextest.arg("--binaries-metadata").arg(metadata("binaries")).arg("--cargo-metadata").arg(metadata("cargo"));
    // Several suites share the terminal.
    nextest.env("NEXTEST_HIDE_PROGRESS_BAR", "1").env("TRIREME_BIN", build::tested_binaries());
    // Tests run in their package's directory, so the path must be absolute.
    nextest.envs(paths::upstream_files().map(|directory| ("TRIREME_GOLDEN", directory)));
    nextest
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A renamed module would silently leave CI.
    #[test]
    fn every_main_module_exists() {
        for module in E2E_MAIN {
            assert!(paths::root().join(format!("tests/e2e/{}.rs", module.replace("::", "/"))).exists(), "{module}");
        }
    }
}
