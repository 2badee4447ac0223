//! Readiness checks, and waiting for them to pass.

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use tokio::net::TcpStream;

use crate::{
    cri,
    process::{self, POLL_INTERVAL, Process, ReadinessCheck},
    request,
    state::StateDir,
};

/// The timeout of one check.
pub(crate) const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// Waits until `process` is ready. It may depend on any of `started`, so the wait fails as soon as one of them exits.
pub(crate) async fn wait(
    process: &Process,
    started: &[&Process],
    state: &StateDir,
    timeout: Duration,
) -> anyhow::Result<()> {
    let result = poll_until(&process.name, started, state, timeout, async || check(&process.ready).await).await;
    match result {
        Err(error) if ensure_running(started, state).is_ok() => bail!("{error:#}; {}", process.log_tail(state)),
        result => result,
    }
}

/// Polls `check` until it passes, the timeout expires or one of `started` exits.
pub(crate) async fn poll_until(
    name: &str,
    started: &[&Process],
    state: &StateDir,
    timeout: Duration,
    check: impl AsyncFn() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let start = Instant::now();
    loop {
        ensure_running(started, state)?;
        let Err(error) = check().await else { return Ok(()) };
        ensure!(start.elapsed() < timeout, "{name} is not ready after {} s: {error:#}", timeout.as_secs());
        // Back off, so that polling does not starve a slow machine.
        tokio::time::sleep((start.elapsed() / 20).clamp(POLL_INTERVAL, POLL_INTERVAL * 25)).await;
    }
}

/// Checks that none of the processes has exited.
pub(crate) fn ensure_running(started: &[&Process], state: &StateDir) -> anyhow::Result<()> {
    for process in started {
        ensure!(process::pid(state, &process.name)?.is_some(), "{} exited; {}", process.name, process.log_tail(state));
    }
    Ok(())
}

/// Runs one readiness check.
pub(crate) async fn check(ready: &ReadinessCheck) -> anyhow::Result<()> {
    let attempt = async {
        let readyz = http::Request::get("/readyz").body(Bytes::new())?;
        let response = match ready {
            ReadinessCheck::Tcp(port) => return Ok(TcpStream::connect(("127.0.0.1", *port)).await.map(drop)?),
            ReadinessCheck::Socket(path) => return cri::ping(path).await,
            ReadinessCheck::Http(address, port) => {
                request::send(TcpStream::connect((*address, *port)).await?, readyz).await?
            }
            ReadinessCheck::Https(port, ca) => request::send(request::connect_tls(*port, ca).await?, readyz).await?,
        };
        let body = String::from_utf8_lossy(response.body());
        let failed: Vec<&str> = body.lines().filter(|line| !line.starts_with("[+]")).collect();
        ensure!(response.status().is_success(), "/readyz: {}: {}", response.status(), failed.join("; "));
        Ok(())
    };
    tokio::time::timeout(CHECK_TIMEOUT, attempt).await.ok().context("no response")?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn waiting_stops_when_a_process_exits() {
        let directory = tempfile::tempdir().unwrap();
        let state = StateDir::open(directory.path()).unwrap();
        let sleeper = Process {
            name: "kubelet-1".into(),
            binary: "/bin/sleep".into(),
            arguments: vec!["600".into()],
            environment: vec![],
            namespace: None,
            niceness: 0,
            ready: ReadinessCheck::Tcp(1),
        };
        sleeper.start(&state).unwrap();
        ensure_running(&[&sleeper], &state).unwrap();
        process::kill(process::pid(&state, "kubelet-1").unwrap().unwrap()).unwrap();
        let result =
            poll_until("node-1", &[&sleeper], &state, Duration::from_secs(20), async || bail!("not yet")).await;
        let (error, log) = (result.unwrap_err().to_string(), state.log_file("kubelet-1").display().to_string());
        assert!(error.starts_with("kubelet-1 exited") && error.contains(&log), "{error}");
    }
}
