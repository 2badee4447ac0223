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
use tokio::{process::Command, sync::watch};

const RESTART_DELAY: Duration = Duration::from_millis(500);

/// What a process is started with.
#[derive(Clone, Copy)]
pub(super) struct Environment<'a> {
    pub(super) kubeconfig: Option<&'a Path>,
    pub(super) job: u8,
    /// Without one, its output goes to this process's standard error.
    pub(super) log: Option<&'a File>,
}

/// Kills a process group when it is dropped.
struct Group(Option<Pid>);

impl Drop for Group {
    fn drop(&mut self) {
        let _gone = self.0.map(|group| killpg(group, Signal::SIGKILL));
    }
}

/// Runs a command until it exits or the future is dropped. Either way, its children are killed too.
pub(super) async fn run(words: &[impl AsRef<OsStr>], environment: Environment<'_>) -> io::Result<ExitStatus> {
    let Environment { kubeconfig, job, log } = environment;
    let (program, arguments) = words.split_first().ok_or(io::ErrorKind::InvalidInput)?;

    #[allow(clippy::disallowed_methods, reason = "the command is the user's")]
    let mut command = Command::new(program);
    command.args(arguments).env("TRIREME_JOB", job.to_string());
    if let Some(kubeconfig) = kubeconfig {
        command.env("KUBECONFIG", kubeconfig);
    }
    command.stdin(Stdio::null()).stdout(output(log)?).stderr(output(log)?);

    // The child starts a process group, whose ID is its own pid.
    let mut child = command.process_group(0).spawn()?;
    let _group = Group(child.id().and_then(|id| id.try_into().ok()).map(Pid::from_raw));
    child.wait().await
}

/// Where a process writes: to the log, or else to this process's standard error.
fn output(log: Option<&File>) -> io::Result<Stdio> {
    match log {
        Some(log) => Ok(log.try_clone()?.into()),
        None => Ok(io::stderr().into()),
    }
}

/// Keeps a shell command running while `is_on`, as a kubelet would. Returns only if it cannot be started.
pub(super) async fn supervise(script: &str, environment: Environment<'_>, is_on: &watch::Sender<bool>) -> io::Error {
    let words = ["sh", "-c", script];
    loop {
        wait_until(is_on, true).await;
        tokio::select! {
            result = run(&words, environment) => match result {
                Ok(_) => tokio::time::sleep(RESTART_DELAY).await,
                Err(error) => return error,
            },
            // This drops the other future, which kills the process.
            () = wait_until(is_on, false) => {}
        }
    }
}

async fn wait_until(is_on: &watch::Sender<bool>, wanted: bool) {
    // This fails only if the sender is gone, and the caller has borrowed it.
    let _ = is_on.subscribe().wait_for(|is_on| *is_on == wanted).await;
}
