//! Measures how long an actor takes to handle each message.

use std::time::Instant;

use metrics::Histogram;

tokio::task_local! {
    static HANDLING_DURATION: Histogram;
}

/// Runs an actor's future. While it is polled, [`timed`] records under this actor kind, and new spans name it.
pub(super) fn scope<F: Future>(kind: &str, actor: F) -> impl Future<Output = F::Output> + use<F> {
    let histogram = metrics::histogram!("trireme_actor_handling_duration_seconds", "actor" => kind.to_owned());
    HANDLING_DURATION.scope(histogram, trireme_telemetry::actor::scope(kind, actor))
}

/// Runs a handler of the current actor, and records its duration. Messages from the mailbox and from
/// [`poll_inputs`](super::poll_inputs) are timed already; a `StreamHandler` calls this itself.
pub fn timed<R>(handler: impl FnOnce() -> R) -> R {
    let started = Instant::now();
    let result = handler();
    // Outside a supervised actor there is no histogram.
    let _ = HANDLING_DURATION.try_with(|histogram| histogram.record(started.elapsed()));
    result
}
