//! `activeDeadlineSeconds`, which may be set or shortened while the Pod runs.

use crate::desired::Desired;
use crate::model::view::spec;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use std::time::Duration;
use tokio::sync::watch;

/// The time left for a Pod that started at `start`; zero once its deadline has passed.
pub(super) fn remaining(pod: &Pod, start: Timestamp) -> Option<Duration> {
    let end = start.checked_add(SignedDuration::from_secs(spec(pod).active_deadline_seconds?)).ok()?;
    Some(Duration::try_from(end.duration_since(Timestamp::now())).unwrap_or_default())
}

/// Completes when the deadline of the Pod's latest version passes, so that a hook or pull that hangs is interrupted.
pub(super) async fn wait_until_exceeded(mut desired: watch::Receiver<Desired>, start: Timestamp) {
    loop {
        let delay = remaining(&desired.borrow_and_update().pod, start).unwrap_or(Duration::MAX);
        tokio::select! {
            () = tokio::time::sleep(delay) => return,
            Ok(()) = desired.changed() => {}
        }
    }
}
