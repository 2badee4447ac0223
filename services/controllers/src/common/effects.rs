//! Helpers shared by the code that executes plans.

use k8s_openapi::api::core::v1::ObjectReference;
use trireme_client::{Error, EventRecorder, EventType, TypedResource};

/// An Event that is recorded when its plan is executed.
#[derive(Debug)]
pub(crate) struct PlannedEvent {
    kind: EventType,
    pub(crate) reason: String,
    message: String,
}

impl PlannedEvent {
    pub(crate) fn normal(reason: &str, message: impl Into<String>) -> Self {
        Self { kind: EventType::Normal, reason: reason.to_owned(), message: message.into() }
    }

    pub(crate) fn warning(reason: &str, message: impl Into<String>) -> Self {
        Self { kind: EventType::Warning, ..Self::normal(reason, message) }
    }

    pub(crate) fn record(&self, recorder: &EventRecorder, object: &impl TypedResource) {
        recorder.event(object, self.kind, &self.reason, &self.message);
    }

    pub(crate) fn record_for(&self, recorder: &EventRecorder, object: ObjectReference) {
        recorder.event_for(object, self.kind, &self.reason, &self.message);
    }
}

/// Treats a write to an object that no longer exists as done.
pub(crate) fn ignore_not_found<T>(result: Result<T, Error>) -> Result<(), Error> {
    match result {
        Err(error) if !error.is_not_found() => Err(error),
        _ => Ok(()),
    }
}

/// The batch sizes for `count` writes: 1, 2, 4 and so on, so that a rejection, for example by a quota, occurs once
/// instead of `count` times.
pub(crate) fn slow_start_batch_sizes(mut count: usize) -> impl Iterator<Item = usize> {
    std::iter::successors(Some(1_usize), |size| size.checked_mul(2)).map_while(move |size| {
        let size = size.min(count);
        count -= size;
        (size > 0).then_some(size)
    })
}
