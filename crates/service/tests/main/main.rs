//! Black-box tests of the harness.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test fails by panicking")]

mod actors;
mod certificates;
mod delegated;
mod endpoints;
mod foreign_certificates;
mod process;
mod serving;
mod task;

/// Runs part of a test whose clock is paused, and keeps the clock from advancing, so that no timeout can help it finish.
async fn without_timeouts<T>(test: impl Future<Output = T>) -> T {
    let (_running, finished) = std::sync::mpsc::channel::<()>();
    // Tokio does not advance a paused clock while a blocking task is running.
    let deadline = tokio::task::spawn_blocking(move || finished.recv_timeout(trireme_testkit::poll::TIMEOUT));
    tokio::select! {
        result = test => result,
        _ = deadline => panic!("the test is blocked"),
    }
}
