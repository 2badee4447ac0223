//! Cleans up when xtask is interrupted or killed, and its destructors do not run.

use std::{
    ffi::OsStr,
    os::unix::process::CommandExt as _,
    process::{Child, Command, ExitStatus, Stdio},
};

use anyhow::{Context as _, ensure};

use crate::run::command;

/// Terminates the process group `$1`, and kills what is left of it after ten seconds.
const STOP_GROUP: &str = r#"exec 2>/dev/null; kill -s TERM -- "-$1"
    for _ in $(seq 10); do kill -s 0 -- "-$1" || exit; sleep 1; done; kill -s KILL -- "-$1""#;

/// A shell script that runs once, when this is dropped or xtask exits. Either one closes the pipe that it waits on.
pub(crate) struct Watchdog(Child);

impl Watchdog {
    pub(crate) fn new(script: &str, arguments: impl IntoIterator<Item = impl AsRef<OsStr>>) -> anyhow::Result<Self> {
        let mut shell = command("sh");
        shell.arg("-c").arg(format!("read -r _; {script}")).arg("xtask").args(arguments);
        // In its own process group, it does not receive Ctrl-C.
        shell.process_group(0).stdin(Stdio::piped()).stdout(Stdio::null());
        shell.spawn().map(Self).context("cannot run sh")
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        // `wait` closes the pipe. The script prints its own errors.
        let _status = self.0.wait();
    }
}

/// A process that is stopped, with its process group, when this is dropped or xtask exits.
pub(crate) struct Supervised {
    pub(crate) process: Child,
    _watchdog: Watchdog,
}

impl Supervised {
    pub(crate) fn spawn(command: &mut Command) -> anyhow::Result<Self> {
        let process = command.process_group(0).stdin(Stdio::null()).spawn();
        let process = process.with_context(|| format!("cannot run {}", command.get_program().display()))?;
        let watchdog = Watchdog::new(STOP_GROUP, [process.id().to_string()])?;
        Ok(Self { process, _watchdog: watchdog })
    }
}

impl Drop for Supervised {
    fn drop(&mut self) {
        let _already_exited = self.process.kill();
        let _reaped = self.process.wait();
    }
}

/// Runs a command that must not outlive xtask, and returns its exit status.
pub(crate) fn status(command: &mut Command) -> anyhow::Result<ExitStatus> {
    Ok(Supervised::spawn(command)?.process.wait()?)
}

/// Like [`status`], but fails if the command does.
pub(crate) fn run(command: &mut Command) -> anyhow::Result<()> {
    let status = status(command)?;
    ensure!(status.success(), "{}: {status}", crate::run::command_line(command));
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;

    use super::*;

    #[test]
    fn the_script_runs_with_its_arguments_on_drop() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let watchdog = Watchdog::new(r#"rm "$1""#, [file.path()]).unwrap();
        assert!(file.path().exists());
        drop(watchdog);
        assert!(!file.path().exists());
    }

    #[test]
    fn a_supervised_process_is_terminated_when_the_pipe_closes() {
        let mut sleeper = Supervised::spawn(Command::new("sleep").arg("60")).unwrap();
        sleeper._watchdog.0.stdin = None;
        assert_eq!(sleeper.process.wait().unwrap().signal(), Some(15));
    }
}
