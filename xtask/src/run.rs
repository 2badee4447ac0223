//! Runs subprocesses.

use std::{
    ffi::OsStr,
    path::PathBuf,
    process::{Command, Stdio},
    sync::atomic::{AtomicBool, Ordering},
    thread::ScopedJoinHandle,
};

use anyhow::{Context as _, bail};

use crate::{host, paths};

/// Overrides the level of optimization of cargo's `dev` profile.
pub(crate) const OPT_LEVEL_VAR: &str = "CARGO_PROFILE_DEV_OPT_LEVEL";
const LTO_VAR: &str = "CARGO_PROFILE_DEV_LTO";

static IS_OPTIMIZING: AtomicBool = AtomicBool::new(false);

/// Makes all later commands build the tests and their binaries with optimization, for tests that put a cluster under load.
pub(crate) fn optimize_tests() {
    IS_OPTIMIZING.store(std::env::var_os(OPT_LEVEL_VAR).is_none(), Ordering::Relaxed);
}

/// A command in the root of the checkout, with the project's tools first in its PATH.
pub(crate) fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    // Do not pass on the variables that cargo sets for xtask's own package. Some build scripts (ring's) track them, and
    // would rerun whenever cargo is invoked directly.
    for (name, _) in std::env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            command.env_remove(name);
        }
    }

    let mut level = std::env::var_os(OPT_LEVEL_VAR);
    if IS_OPTIMIZING.load(Ordering::Relaxed) {
        level = Some("1".into());
        command.env(OPT_LEVEL_VAR, "1");
    }
    // Any optimization adds a ThinLTO pass for each crate, which lengthens the build. A level that the user has set gets
    // the same treatment as xtask's own, so that the two share a build.
    if level.is_some_and(|level| level != "0") && std::env::var_os(LTO_VAR).is_none() {
        command.env(LTO_VAR, "off");
    }

    command.current_dir(paths::root()).envs(std::env::join_paths(search_path()).map(|path| ("PATH", path)));
    command
}

/// The PATH of a [`command`].
pub(crate) fn search_path() -> impl Iterator<Item = PathBuf> {
    [paths::tools()].into_iter().chain(host::search_path())
}

/// Runs a command. An error includes the command line and its exit status.
pub(crate) fn run(command: &mut Command) -> anyhow::Result<()> {
    let cmdline = command_line(command);
    let status = command.status().with_context(|| format!("cannot run {cmdline}"))?;
    if !status.success() {
        bail!("{cmdline}: {status}");
    }
    Ok(())
}

/// Runs a command and returns its output.
pub(crate) fn output(command: &mut Command) -> anyhow::Result<String> {
    let cmdline = command_line(command);
    let output = command.stderr(Stdio::inherit()).output().with_context(|| format!("cannot run {cmdline}"))?;
    if !output.status.success() {
        bail!("{cmdline}: {}", output.status);
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// The `cargo` that started xtask.
pub(crate) fn cargo() -> Command {
    command(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
}

/// A command that runs a module in the project's Python environment.
pub(crate) fn python(module: &str) -> Command {
    let mut python = command(paths::venv().join("bin/python"));
    python.args(["-B", "-m", module]);
    python
}

/// Collects the results and fails with all of their errors, if there are any.
pub(crate) fn combine_errors(results: impl IntoIterator<Item = anyhow::Result<()>>) -> anyhow::Result<()> {
    let errors: Vec<String> = results.into_iter().filter_map(Result::err).map(|error| format!("{error:#}")).collect();
    if errors.is_empty() { Ok(()) } else { bail!("{}", errors.join("\n")) }
}

/// Waits for a thread and propagates its panic.
pub(crate) fn join<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// The binary and its arguments, without the environment.
pub(crate) fn command_line(command: &Command) -> String {
    let args = [command.get_program()].into_iter().chain(command.get_args());
    format!("`{}`", args.map(OsStr::to_string_lossy).collect::<Vec<_>>().join(" "))
}
