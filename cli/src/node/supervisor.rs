//! A minimal process supervisor, for a container that runs several services.

use std::{
    process::Stdio,
    time::{Duration, Instant},
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tokio::{process::Child, sync::oneshot, task::JoinHandle};
use trireme_service::tasks;

use crate::process::Process;

/// The minimum time between two starts of a process.
const RESTART_DELAY: Duration = Duration::from_secs(1);
/// How long a process may take to exit after SIGTERM.
const STOP_GRACE: Duration = Duration::from_secs(10);

/// A process that is restarted whenever it exits.
pub(crate) struct Supervised {
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl Supervised {
    /// Starts the process, which inherits standard output and error.
    pub(crate) fn start(process: Process) -> Self {
        let (stop, stopped) = oneshot::channel();
        Self { stop, task: tasks::detach(supervise(process, stopped)) }
    }

    /// Stops the process without restarting it.
    pub(crate) async fn stop(self) {
        // If the task has finished, there is nothing to stop.
        let _exited = self.stop.send(());
        let _panicked = self.task.await;
    }
}

async fn supervise(process: Process, mut stopped: oneshot::Receiver<()>) {
    loop {
        let started = Instant::now();
        match spawn(&process) {
            Ok(mut child) => tokio::select! {
                result = child.wait() => match result {
                    Ok(status) => eprintln!("{} exited ({status}); restarting it", process.name),
                    Err(error) => eprintln!("{}: {error}", process.name),
                },
                _ = &mut stopped => return terminate(&process.name, child).await,
            },
            Err(error) => eprintln!("cannot start {}: {error}", process.binary.display()),
        }
        tokio::select! {
            () = tokio::time::sleep(RESTART_DELAY.saturating_sub(started.elapsed())) => {}
            _ = &mut stopped => return,
        }
    }
}

fn spawn(process: &Process) -> std::io::Result<Child> {
    let mut command = tokio::process::Command::from(process.command());
    command.args(&process.arguments).envs(process.environment.iter().map(|(name, value)| (name, value)));
    command.stdin(Stdio::null()).current_dir("/").spawn()
}

async fn terminate(name: &str, mut child: Child) {
    let pid = child.id().and_then(|pid| i32::try_from(pid).ok());
    if let Some(pid) = pid {
        // If it has just exited, it still has to be reaped.
        let _already_exited = kill(Pid::from_raw(pid), Signal::SIGTERM);
    }
    if tokio::time::timeout(STOP_GRACE, child.wait()).await.is_err() {
        eprintln!("{name} did not exit within {} s; killing it", STOP_GRACE.as_secs());
        let _already_exited = child.kill().await;
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::process::ReadinessCheck;

    fn script(script: String) -> Process {
        Process {
            name: "script".into(),
            binary: "/bin/sh".into(),
            arguments: vec!["-c".into(), script],
            environment: vec![],
            namespace: None,
            niceness: 0,
            ready: ReadinessCheck::Tcp(1),
        }
    }

    async fn wait_for_lines(file: &Path, count: usize) -> Vec<String> {
        let deadline = Instant::now() + Duration::from_secs(60);
        loop {
            let text = std::fs::read_to_string(file).unwrap_or_default();
            if text.lines().count() >= count {
                return text.lines().map(str::to_owned).collect();
            }
            assert!(Instant::now() < deadline, "{text}");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    #[tokio::test]
    async fn a_process_is_restarted_until_it_is_stopped_gracefully() {
        let directory = tempfile::tempdir().unwrap();
        let log = directory.path().join("log");
        let path = log.display();
        let supervised = Supervised::start(script(format!(
            "trap 'echo end >> {path}; exit' TERM; echo start >> {path}; \
             [ $(wc -l < {path}) -lt 2 ] && exit 1; while :; do sleep 0.05; done"
        )));
        assert_eq!(wait_for_lines(&log, 2).await, ["start", "start"]);
        supervised.stop().await;
        assert_eq!(wait_for_lines(&log, 3).await, ["start", "start", "end"]);
    }
}
