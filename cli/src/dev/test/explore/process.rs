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

struct Group(Option<Pid>);

impl Drop for Group {
    fn drop(&mut self) {
        let _gone = self.0.map(|group| killpg(group, Signal::SIGKILL));
    }
}

/// Runs a command until it exits or is dropped.
pub(super) async fn run(words: &[impl AsRef<OsStr>], environment: Environment<'_>) -> io::Result<ExitStatus> {
    let Environment { kubeconfig, job, log } = environment;
    let (program, arguments) = words.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    let output = || log.map_or_else(|| Ok(Stdio::from(io::stderr())), |log| log.try_clone().map(Stdio::from));
    #[allow(clippy::disallowed_methods, reason = "the command is the user's")]
    let mut command = Command::new(program);
    command.args(arguments).envs(kubeconfig.map(|file| ("KUBECONFIG", file))).env("TRIREME_JOB", job.to_string());
    let mut child = command.stdin(Stdio::null()).stdout(output()?).stderr(output()?).process_group(0).spawn()?;
    let _group = Group(child.id().and_then(|id| id.try_into().ok()).map(Pid::from_raw));
    child.wait().await
}

/// Keeps a shell command running while `is_on`, as a kubelet would. Returns only if it cannot be started.
pub(super) async fn supervise(script: &str, environment: Environment<'_>, is_on: &watch::Sender<bool>) -> io::Error {
    let wait_for = async |state: bool| drop(is_on.subscribe().wait_for(|is_on| *is_on == state).await);
    let words = ["sh", "-c", script];
    loop {
        wait_for(true).await;
        tokio::select! {
            result = run(&words, environment) => match result {
                Ok(_) => tokio::time::sleep(RESTART_DELAY).await,
                Err(error) => return error,
            },
            () = wait_for(false) => {}
        }
    }
}
