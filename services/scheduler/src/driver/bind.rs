//! Writes the binding of a Pod, and retries until the outcome is known.

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use serde_json::json;
use tracing::Instrument as _;
use trireme_client::{Client, Error, EventType, Fence, SeriesRecorder, ShardLease, context};
use trireme_service::backoff::Backoff;
use trireme_telemetry::SpanExt as _;
use trireme_telemetry::attributes::NODE;

use super::SharedPod;

pub(super) const LEASE_LOST: &str = "the scheduler lost its lease";

pub(super) struct Binder {
    pub(super) client: Client,
    pub(super) lease: ShardLease,
    /// The lease under which the node was chosen. It is never refreshed: under a later lease, the node's resources may
    /// belong to another Pod.
    pub(super) fence: Fence,
    pub(super) events: SeriesRecorder,
}

/// Why a pod was not bound.
pub(super) struct Failure {
    /// The Pod has been deleted.
    pub(super) pod_deleted: bool,
    pub(super) reason: String,
}

impl Binder {
    /// Binds the Pod and records an Event.
    pub(super) async fn bind(&self, pod: &SharedPod, node: &str) -> Result<(), Failure> {
        let span = trireme_telemetry::span("bind").attribute(NODE, node.to_owned()).start();
        let result = self.write(pod, node).instrument(span.clone()).await;
        match &result {
            Ok(()) => {
                let note = format!("Successfully assigned {}/{} to {node}", pod.namespace(), pod.name());
                self.events.unique_event(pod.pod.as_ref(), EventType::Normal, ("Scheduled", "Binding"), note);
                tracing::info!(pod = %pod.key(), node, "bound pod to node");
            }
            Err(failure) => span.fail(failure.reason.clone()),
        }
        result
    }

    /// Creates the Pod's Binding, which sets its `spec.nodeName`, and finds out whether that has succeeded.
    async fn write(&self, pod: &SharedPod, node: &str) -> Result<(), Failure> {
        // The uid keeps the binding from applying to a new Pod with the same name.
        let binding = json!({
            "apiVersion": "v1", "kind": "Binding",
            "metadata": {"namespace": pod.namespace(), "name": pod.name(), "uid": pod.uid()},
            "target": {"kind": "Node", "name": node},
        });
        let pods = self.client.namespaced::<Pod>(pod.namespace());

        // The request is repeated while its outcome is unknown, but only under the lease in which the node was chosen.
        let written = retry_until_known(
            self.fence.epoch,
            || self.lease.holdings().epoch(0),
            || {
                // Unboxed, this large future would be copied into each of the futures that wrap it.
                let request = Box::pin(pods.create_subresource(pod.name(), "binding", &binding));
                let fence = self.fence.clone();
                async move { context::fenced(fence, request).await.map(drop) }
            },
        );

        match written.await {
            Ok(()) => Ok(()),
            Err(WriteError::LeaseLost) => Err(failed(LEASE_LOST)),
            Err(WriteError::Rejected { error, retried }) => {
                // The write was fenced off. The lease's actor may not know yet that another replica leads.
                if error.is_lease_lost() {
                    self.lease.report_fenced_write();
                }

                // After a retry, a conflict may mean that an earlier attempt has bound the Pod.
                if retried && error.is_conflict() {
                    return Box::pin(self.confirm(pod, node, error)).await;
                }
                Err(Failure { pod_deleted: error.is_not_found(), reason: error.to_string() })
            }
        }
    }

    /// Reads the Pod to find out whether it is bound to the chosen node.
    async fn confirm(&self, pod: &SharedPod, node: &str, conflict: Error) -> Result<(), Failure> {
        let found = self.client.namespaced::<Pod>(pod.namespace()).get(pod.name()).await;
        match found {
            Ok(found) if found.metadata.uid.as_deref() != Some(pod.uid()) => {
                Err(Failure { pod_deleted: true, reason: "the pod was deleted and recreated".to_owned() })
            }
            Ok(found) if found.spec.as_ref().and_then(|spec| spec.node_name.as_deref()) == Some(node) => Ok(()),
            Ok(_) => Err(failed(conflict.to_string())),
            Err(error) => Err(Failure { pod_deleted: error.is_not_found(), reason: error.to_string() }),
        }
    }
}

/// Why a write was abandoned.
#[derive(Debug)]
enum WriteError {
    /// The lease was lost, or has a new epoch.
    LeaseLost,
    /// The server rejected it; `retried` if an earlier attempt got no response.
    Rejected { error: Error, retried: bool },
}

/// Retries a write until its outcome is known, as long as the lease has the given epoch.
async fn retry_until_known<F: Future<Output = Result<(), Error>>>(
    epoch: i64,
    current_epoch: impl Fn() -> Option<i64>,
    write: impl Fn() -> F,
) -> Result<(), WriteError> {
    let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(5));
    let mut retried = false;
    while current_epoch() == Some(epoch) {
        match write().await {
            Ok(()) => return Ok(()),
            Err(error) if error.is_outcome_unknown() => {
                retried = true;
                tokio::time::sleep(backoff.next_delay()).await;
            }
            Err(error) => return Err(WriteError::Rejected { error, retried }),
        }
    }
    Err(WriteError::LeaseLost)
}

pub(super) fn failed(reason: impl Into<String>) -> Failure {
    Failure { pod_deleted: false, reason: reason.into() }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    fn unknown_outcome() -> Error {
        let error = Error::disconnected("the response was lost");
        assert!(error.is_outcome_unknown());
        error
    }

    #[tokio::test(start_paused = true)]
    async fn a_write_without_a_response_is_retried() {
        let attempts = Cell::new(0);
        let write = || {
            attempts.set(attempts.get() + 1);
            std::future::ready(if attempts.get() < 3 { Err(unknown_outcome()) } else { Ok(()) })
        };
        retry_until_known(5, || Some(5), write).await.unwrap();
        assert_eq!(attempts.get(), 3);
    }

    #[tokio::test(start_paused = true)]
    async fn a_binding_is_not_retried_under_a_later_lease() {
        // Lost and acquired again before the retry: the node's resources may belong to another Pod by now.
        let (attempts, epoch) = (Cell::new(0), Cell::new(5));
        let write = || {
            attempts.set(attempts.get() + 1);
            epoch.set(6);
            std::future::ready(Err(unknown_outcome()))
        };
        assert!(matches!(retry_until_known(5, || Some(epoch.get()), write).await, Err(WriteError::LeaseLost)));
        assert_eq!(attempts.get(), 1);
    }
}
