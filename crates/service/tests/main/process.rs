//! Tests the process harness. The test binary starts itself as a service.

use std::path::Path;
use std::process::{Child, Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use trireme_service::tasks::OnPanic;
use trireme_service::{CommonArgs, Context, Launcher};
use trireme_testkit::poll::{self, TIMEOUT};

const CHILD_ENV: &str = "TRIREME_SERVICE_TEST";
/// The shutdown timeout in tests that let it expire.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// A child process of this test binary, killed when dropped.
struct Service(Child);

impl Service {
    /// Starts a child of the given kind, which writes `ready` once it is running.
    fn start(kind: &str, ready: &Path) -> Self {
        let child = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "process::child", "--ignored", "--nocapture"])
            .env(CHILD_ENV, format!("{kind}:{}", ready.display()))
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        poll::until(kind, TIMEOUT, || ready.exists().then_some(()).context("the child has not started")).unwrap();
        Self(child)
    }

    fn signal(&self, name: &str) {
        assert!(Command::new("sh").args(["-c", &format!("kill {name} {}", self.0.id())]).status().unwrap().success());
    }

    /// Waits for the child to exit, and checks that its assertions held.
    fn wait(mut self) {
        let status =
            poll::until("the child", TIMEOUT, || self.0.try_wait()?.context("the child has not exited")).unwrap();
        assert!(status.success(), "{status}");
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        // The child may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
#[ignore = "runs as the child process of the other tests"]
fn child() {
    let Ok(child) = std::env::var(CHILD_ENV) else { return };
    let (kind, ready) = child.split_once(':').unwrap();
    let (kind, ready) = (kind.to_owned(), ready.to_owned());
    // Only the `stubborn` child, which ignores shutdown, should reach its shutdown timeout during a test.
    let shutdown_timeout = if kind == "stubborn" { SHUTDOWN_TIMEOUT } else { TIMEOUT * 10 };
    let args = CommonArgs { shutdown_timeout, ..CommonArgs::default() };
    let should_fail = matches!(kind.as_str(), "failing" | "panicking");
    let code = Launcher::new("test", args).run(|context: Context| async move {
        std::fs::write(&ready, "").unwrap();
        match kind.as_str() {
            "orderly" => {
                // Both executors must work: actix needs the main thread's system, and tonic needs the worker threads.
                actix_rt::spawn(async {}).await.unwrap();
                tokio::spawn(async {}).await.unwrap();
                context.shutdown.cancelled().await;
                std::fs::write(&ready, "in order").unwrap();
            }
            "failing" => anyhow::bail!("injected failure"),
            "panicking" => {
                context.tasks.spawn("needed", OnPanic::Shutdown, async { panic!("injected failure") });
                context.shutdown.cancelled().await;
            }
            _ => std::future::pending().await,
        }
        Ok(())
    });
    let expected = if should_fail { ExitCode::FAILURE } else { ExitCode::SUCCESS };
    assert_eq!(format!("{code:?}"), format!("{expected:?}"));
}

#[test]
fn a_signal_shuts_down_gracefully() {
    let dir = tempfile::tempdir().unwrap();
    for name in ["-TERM", "-INT"] {
        let ready = dir.path().join(name);
        let child = Service::start("orderly", &ready);
        child.signal(name);
        child.wait();
        assert_eq!(std::fs::read_to_string(ready).unwrap(), "in order");
    }
}

#[test]
fn exits_after_the_shutdown_timeout() {
    let dir = tempfile::tempdir().unwrap();
    let child = Service::start("stubborn", &dir.path().join("ready"));
    let signalled = Instant::now();
    child.signal("-TERM");
    child.wait();
    assert!(signalled.elapsed() >= SHUTDOWN_TIMEOUT, "the child exited before the shutdown timeout");
}

#[test]
fn a_second_signal_exits_immediately() {
    let dir = tempfile::tempdir().unwrap();
    let child = Service::start("impatient", &dir.path().join("ready"));
    // Simultaneous signals of the same kind are coalesced, so send two kinds.
    child.signal("-TERM");
    child.signal("-INT");
    child.wait();
}

#[test]
fn a_failure_sets_the_exit_code() {
    let dir = tempfile::tempdir().unwrap();
    for kind in ["failing", "panicking"] {
        Service::start(kind, &dir.path().join(kind)).wait();
    }
}
