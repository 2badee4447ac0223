//! The processes of a run. Each has a process group, which is killed when the run no longer needs it.

use std::{
    ffi::OsStr,
    fs::File,
    io,
    path::Path,
    process::{ExitStatus, Stdio},
    time::Duration,
};

use nix::{
    sys::signal::{Signal, killpg},
    unistd::Pid,
};
use tokio::process::Command;

const RESTART_DELAY: Duration = Duration::from_millis(500);

struct Group(Option<Pid>);

impl Drop for Group {
    fn drop(&mut self) {
        let _gone = self.0.map(|group| killpg(group, Signal::SIGKILL));
    }
}

/// Runs a command until it exits or is dropped. Without a `log`, its output goes to this process's standard error.
pub(super) async fn run(
    words: &[impl AsRef<OsStr>],
    kubeconfig: Option<&Path>,
    log: Option<&File>,
) -> io::Result<ExitStatus> {
    let (program, arguments) = words.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    let output = || log.map_or_else(|| Ok(Stdio::from(io::stderr())), |log| log.try_clone().map(Stdio::from));
    let mut command = Command::new(program);
    command.args(arguments).envs(kubeconfig.map(|file| ("KUBECONFIG", file)));
    let mut child = command.stdin(Stdio::null()).stdout(output()?).stderr(output()?).process_group(0).spawn()?;
    let _group = Group(child.id().and_then(|id| id.try_into().ok()).map(Pid::from_raw));
    child.wait().await
}

/// Keeps a shell command running, as a kubelet would. Returns only if it cannot be started.
pub(super) async fn supervise(script: &str, kubeconfig: &Path, log: Option<&File>) -> io::Error {
    loop {
        if let Err(error) = run(&["sh", "-c", script], Some(kubeconfig), log).await {
            return error;
        }
        tokio::time::sleep(RESTART_DELAY).await;
    }
}
