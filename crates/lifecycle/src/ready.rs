//! Waits for processes to become ready.

use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use trireme_cluster::{Process, Replacements};
use trireme_machine::process::{POLL_INTERVAL, Processes, probe};

/// Waits until `process` is ready. It may depend on any of `started`, so the wait fails as soon as one of them exits.
pub(crate) async fn wait(
    process: &Process,
    started: &[&str],
    processes: &Processes,
    timeout: Duration,
) -> anyhow::Result<()> {
    match poll_until(&process.name, started, processes, timeout, async || probe::check(&process.ready).await).await {
        Err(error) if ensure_running(started, processes).is_ok() => {
            bail!("{error:#}; {}", processes.log_tail(&process.name))
        }
        result => result,
    }
}

/// Checks that a Node is Ready. Without the built-in network, it need only exist: the user has yet to install one.
pub fn check_node(node: &serde_json::Value, components: &Replacements) -> anyhow::Result<()> {
    if components.replaces("network") { Ok(()) } else { crate::admin::check_condition(node, "Ready") }
}

/// Polls `check` until it passes, the timeout expires or one of `started` exits.
pub async fn poll_until(
    name: &str,
    started: &[&str],
    processes: &Processes,
    timeout: Duration,
    check: impl AsyncFn() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let start = Instant::now();
    loop {
        ensure_running(started, processes)?;
        let Err(error) = check().await else { return Ok(()) };
        ensure!(start.elapsed() < timeout, "{name} is not ready after {} s: {error:#}", timeout.as_secs());
        // Back off, so that polling does not starve a slow machine.
        tokio::time::sleep((start.elapsed() / 20).clamp(POLL_INTERVAL, POLL_INTERVAL * 25)).await;
    }
}

/// Checks that none of the processes has exited, even if the agent has started it again.
pub(crate) fn ensure_running(started: &[&str], processes: &Processes) -> anyhow::Result<()> {
    let supervised = processes.status().unwrap_or_default().processes;
    for name in started {
        let failure = match supervised.get(*name) {
            Some(status) => status.failure.as_deref(),
            None => processes.pid(name).is_none().then_some("exited"),
        };
        if let Some(failure) = failure {
            bail!("{name} {failure}; {}", processes.log_tail(name));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use nix::sys::signal::Signal;
    use trireme_cluster::ReadinessCheck;

    use super::*;
    use trireme_machine::state::StateDir;

    #[tokio::test]
    async fn waiting_stops_when_a_process_exits() {
        let directory = tempfile::tempdir().unwrap();
        let processes = StateDir::open(directory.path()).unwrap().processes();
        processes.start(&Process::new("kubelet-1", "/bin/sleep", &["600"], ReadinessCheck::Tcp(1))).unwrap();
        ensure_running(&["kubelet-1"], &processes).unwrap();
        trireme_machine::process::pid::send(processes.pid("kubelet-1").unwrap(), Signal::SIGKILL).unwrap();
        let result =
            poll_until("node-1", &["kubelet-1"], &processes, Duration::from_secs(20), async || bail!("not yet")).await;
        let (error, log) = (result.unwrap_err().to_string(), processes.log_file("kubelet-1").display().to_string());
        assert!(error.starts_with("kubelet-1 exited") && error.contains(&log), "{error}");
    }
}
