//! Deletes PodCertificateRequests after 15 minutes. By then the kubelet has its certificate or has created a new
//! request.

use std::sync::Arc;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::certificates::v1::PodCertificateRequest;
use trireme_client::{
    Action, ApiResource, Client, Clock, Controller, DeleteParams, MetaObject, Object, ObjectKey, ReconcileError,
    Reconciler, Store,
};

use crate::cluster::Cluster;

const NAME: &str = "podcertificaterequest-cleaner";
const TTL: SignedDuration = SignedDuration::from_mins(15);

struct Cleaner {
    client: Client,
    requests: Store<MetaObject>,
    clock: Clock,
}

/// Builds the controller and its reconciler.
pub(crate) fn controller(cluster: &Cluster) -> (Controller, Arc<dyn Reconciler>) {
    let resource = ApiResource::of::<PodCertificateRequest>();
    let requests = cluster.sharded_informer::<MetaObject>(&resource, |informer| informer.metadata_only());
    let controller = cluster.controller(NAME).watch(&requests, |request| vec![request.key()]);
    let reconciler =
        Cleaner { client: cluster.client.clone(), requests: requests.store(), clock: cluster.clock.clone() };
    (controller, Arc::new(reconciler))
}

/// The time until the request is deleted.
fn time_to_expiry(request: &MetaObject, now: Timestamp) -> Duration {
    let created = request.metadata.creation_timestamp.as_ref().map_or(now, |time| time.0);
    // An expired request has a negative remainder.
    Duration::try_from(TTL - now.duration_since(created)).unwrap_or_default()
}

#[async_trait::async_trait]
impl Reconciler for Cleaner {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let Some(request) = self.requests.get(key) else { return Ok(Action::Done) };
        let remaining = time_to_expiry(&request, self.clock.now());
        if !remaining.is_zero() {
            return Ok(Action::RequeueAfter(remaining));
        }
        let requests = self.client.namespaced::<PodCertificateRequest>(&key.namespace);
        match requests.delete(&key.name, &DeleteParams::uid(request.uid())).await {
            Err(error) if error.is_not_found() => Ok(Action::Done),
            other => other.map(|_| Action::Done).map_err(Into::into),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_request_is_retained_for_15_minutes() {
        let metadata = json!({"metadata": {"name": "r", "creationTimestamp": "2026-01-01T00:00:00Z"}});
        let request: MetaObject = serde_json::from_value(metadata).unwrap();
        let remaining = |at: &str| time_to_expiry(&request, at.parse().unwrap());
        assert_eq!(remaining("2026-01-01T00:05:00Z"), Duration::from_secs(600));
        for at in ["2026-01-01T00:15:00Z", "2026-01-02T00:00:00Z"] {
            assert_eq!(remaining(at), Duration::ZERO, "{at}");
        }
    }
}
