//! The parts that both recorders share: event types, references, trace links and retries.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::core::v1::ObjectReference;
use tokio::time::Instant;
use trireme_service::backoff::Backoff;
use trireme_telemetry::TraceParent;

use crate::client::Client;
use crate::error::Error;
use crate::object::TypedResource;

/// The annotation with an event's trace ID, if that is enabled.
const TRACE_ID_ANNOTATION: &str = "trireme.dev/trace-id";
/// How long an event that fails with a server error may block the queue. The cause is probably that event, and the next
/// one may succeed.
const SERVER_ERROR_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to retry while the server is unreachable: upstream's twelve attempts, ten seconds apart.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(120);

/// The type of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventType {
    /// Expected behavior.
    Normal,
    /// A possible problem.
    Warning,
}

impl EventType {
    /// The name in the API.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            EventType::Normal => "Normal",
            EventType::Warning => "Warning",
        }
    }
}

/// The reference of an object.
#[must_use]
pub fn reference<K: TypedResource>(object: &K) -> ObjectReference {
    let (resource, meta) = (K::resource(), object.meta());
    ObjectReference {
        api_version: Some(resource.api_version()),
        kind: Some(resource.kind),
        namespace: meta.namespace.clone(),
        name: meta.name.clone(),
        uid: meta.uid.clone(),
        resource_version: meta.resource_version.clone(),
        field_path: None,
    }
}

/// Events about cluster-scoped objects go to the default namespace.
pub(super) fn namespace_of(object: &ObjectReference) -> String {
    object.namespace.clone().filter(|n| !n.is_empty()).unwrap_or_else(|| "default".to_owned())
}

/// The annotations that link an event to its span.
pub(super) fn trace_annotations(client: &Client, span: Option<TraceParent>) -> BTreeMap<String, String> {
    let span = span.filter(|_| client.config().event_trace_ids);
    span.map(|span| (TRACE_ID_ANNOTATION.to_owned(), span.trace_id().to_string())).into_iter().collect()
}

pub(super) fn count_dropped() {
    metrics::counter!("trireme_events_dropped_total").increment(1);
}

/// The attempts to write one event.
pub(super) struct Retries {
    started: Instant,
    backoff: Backoff,
    pub(super) attempts: u32,
}

impl Retries {
    pub(super) fn new() -> Self {
        let backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(10));
        Self { started: Instant::now(), backoff, attempts: 0 }
    }

    /// Limits one attempt, so that an unresponsive server blocks no longer than a failing one.
    pub(super) async fn with_timeout<T>(&self, call: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        tokio::time::timeout(SERVER_ERROR_TIMEOUT, call)
            .await
            .unwrap_or_else(|_| Err(Error::disconnected("request timed out")))
    }

    /// Waits before the next attempt. Returns false if the event is dropped instead.
    pub(super) async fn wait_for_retry(&mut self, error: &Error, reason: &str) -> bool {
        self.attempts += 1;
        let (timeout, delay) = (
            if error.status().is_some() { SERVER_ERROR_TIMEOUT } else { UNREACHABLE_TIMEOUT },
            self.backoff.next_delay(),
        );
        if self.started.elapsed() + delay > timeout {
            tracing::info!(%error, reason, attempts = self.attempts, "dropped an event");
            count_dropped();
            return false;
        }
        tokio::time::sleep(delay).await;
        true
    }
}

/// Logs a rejected event, unless its namespace is terminating or missing, which is expected.
pub(super) fn log_rejection(error: &Error, reason: &str) {
    if !error.is_namespace_terminating() && !error.is_not_found() {
        tracing::info!(%error, reason, "the API server rejected an event");
    }
}

#[cfg(test)]
mod tests {
    use trireme_machinery::status::Status;

    use super::*;

    async fn time_until_dropped(error: impl Fn() -> Error) -> Duration {
        let started = Instant::now();
        let mut retries = Retries::new();
        while retries.wait_for_retry(&error(), "Reason").await {}
        started.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn retries_are_bounded() {
        let failing = time_until_dropped(|| Status::internal("no").into()).await;
        assert!(failing <= SERVER_ERROR_TIMEOUT && failing > SERVER_ERROR_TIMEOUT / 4, "{failing:?}");
        let unreachable = time_until_dropped(|| Error::disconnected("gone")).await;
        assert!(
            unreachable <= UNREACHABLE_TIMEOUT && unreachable > UNREACHABLE_TIMEOUT - Duration::from_secs(20),
            "retries must outlast a server restart: {unreachable:?}"
        );
        let retries = Retries::new();
        let hanging = retries.with_timeout(std::future::pending::<Result<(), Error>>());
        assert!(hanging.await.unwrap_err().is_outcome_unknown());
    }
}
