//! Deletes requests an hour after they were decided, or after a day if they were not.

use std::sync::Arc;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use trireme_client::{
    Action, Client, Clock, Controller, DeleteParams, Object, ObjectKey, ReconcileError, Reconciler, Store,
};

use super::{APPROVED, DENIED, FAILED, condition, is_issued};
use crate::cluster::Cluster;

const NAME: &str = "certificatesigningrequest-cleaner";
const DECIDED_TTL: SignedDuration = SignedDuration::from_hours(1);
const PENDING_TTL: SignedDuration = SignedDuration::from_hours(24);

struct Cleaner {
    client: Client,
    requests: Store<CertificateSigningRequest>,
    clock: Clock,
}

/// Builds the controller and its reconciler.
pub(crate) fn controller(cluster: &Cluster) -> (Controller, Arc<dyn Reconciler>) {
    let requests = cluster.signing_requests();
    let controller = cluster.leader_controller(NAME).watch(&requests, |request| vec![request.key()]);
    let reconciler =
        Cleaner { client: cluster.client.clone(), requests: requests.store(), clock: cluster.clock.clone() };
    (controller, Arc::new(reconciler))
}

/// When to delete the request, or `None` while it may still be signed.
fn deadline(request: &CertificateSigningRequest) -> Option<Timestamp> {
    let created = request.metadata.creation_timestamp.as_ref()?.0;
    let approved = condition(request, APPROVED).filter(|_| is_issued(request));
    let decision = approved.or_else(|| condition(request, DENIED)).or_else(|| condition(request, FAILED));
    let is_pending = request.status.as_ref().is_none_or(|status| status.conditions.iter().flatten().next().is_none());
    let (since, ttl) = match decision {
        Some(decision) => (decision.last_update_time.as_ref().map_or(created, |time| time.0), DECIDED_TTL),
        None if is_pending => (created, PENDING_TTL),
        None => return None,
    };
    since.checked_add(ttl).ok()
}

#[async_trait::async_trait]
impl Reconciler for Cleaner {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let Some(request) = self.requests.get(key) else { return Ok(Action::Done) };
        let Some(deadline) = deadline(&request) else { return Ok(Action::Done) };
        let remaining = Duration::try_from(deadline.duration_since(self.clock.now())).unwrap_or_default();
        if !remaining.is_zero() {
            return Ok(Action::RequeueAfter(remaining));
        }
        let requests = self.client.api::<CertificateSigningRequest>();
        match requests.delete(&key.name, &DeleteParams::uid(request.uid())).await {
            Err(error) if error.is_not_found() => Ok(Action::Done),
            other => other.map(|_| Action::Done).map_err(Into::into),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn a_request_is_retained_until_it_expires() {
        let expiry = |status: Value| {
            let request = json!({
                "metadata": {"name": "r", "creationTimestamp": "2026-01-01T00:00:00Z"},
                "spec": {"request": "", "signerName": "example.com/mine"}, "status": status,
            });
            deadline(&serde_json::from_value(request).unwrap()).map(|deadline| deadline.to_string())
        };
        let at_noon = |kind: &str| json!([{"type": kind, "status": "True", "lastUpdateTime": "2026-01-01T12:00:00Z"}]);
        assert_eq!(expiry(json!({})).unwrap(), "2026-01-02T00:00:00Z");
        for kind in [DENIED, FAILED] {
            assert_eq!(expiry(json!({"conditions": at_noon(kind)})).unwrap(), "2026-01-01T13:00:00Z");
        }
        // Signing may take a while.
        assert_eq!(expiry(json!({"conditions": at_noon(APPROVED)})), None);
        let issued = json!({"conditions": at_noon(APPROVED), "certificate": "YQ=="});
        assert_eq!(expiry(issued).unwrap(), "2026-01-01T13:00:00Z");
    }
}
