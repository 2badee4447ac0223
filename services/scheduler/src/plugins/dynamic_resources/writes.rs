//! The writes to a Pod's ResourceClaims.
//!
//! Each status update is conditional on a resourceVersion and is repeated until its outcome is known, so none can take
//! effect after its claim has left the in-flight set. The caller stops them when the lease is lost.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use k8s_openapi::api::core::v1::{ContainerExtendedResourceRequest, Pod};
use k8s_openapi::api::resource::v1::{ResourceClaim, ResourceClaimConsumerReference, ResourceClaimStatus};
use serde_json::{Value, json};
use tokio::time::Instant;
use trireme_client::{Api, Client, DeleteParams, Error, Object as _, ObjectKey, Patch, PatchParams, PostParams};
use trireme_machinery::status::Status;
use trireme_service::backoff::Backoff;

use super::is_reserved_for;
use crate::devices::{allocation, consumers, results};
use crate::model::PodInfo;

/// Keeps an allocated claim from being deleted.
const FINALIZER: &str = "resource.kubernetes.io/delete-protection";
/// The claim controller and the drivers also write claims.
const MAX_CONFLICTS: usize = 8;
/// How long an API server may still be working on an earlier attempt.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Writes for one Pod.
pub(super) struct Writer {
    pod: ObjectKey,
    pub(super) uid: String,
    /// The highest revision of a claim that it has written or read.
    revision: AtomicI64,
}

impl Writer {
    pub(super) fn new(pod: &PodInfo) -> Arc<Self> {
        Arc::new(Self { pod: pod.key(), uid: pod.uid().to_owned(), revision: AtomicI64::new(0) })
    }

    pub(super) fn revision(&self) -> i64 {
        self.revision.load(Ordering::Acquire)
    }

    fn observe(&self, claim: ResourceClaim) -> ResourceClaim {
        self.revision.fetch_max(claim.revision(), Ordering::AcqRel);
        claim
    }

    /// Reserves the claim for the Pod, with the allocation of `wanted`. Only if that `is_new` may it be missing. Returns
    /// the result.
    pub(super) async fn reserve(
        &self,
        client: &Client,
        wanted: &ResourceClaim,
        mut claim: ResourceClaim,
        is_new: bool,
    ) -> Result<ResourceClaim, Error> {
        let (api, key, uid) = (self.claims(client), wanted.key(), claim.uid().to_owned());
        let changed = |how: &str| Err(Status::bad_request(format!("claim {key} got {how} in the meantime")).into());
        let mut backoff = Backoff::new(Duration::from_millis(5), Duration::from_secs(1)).with_jitter(1.0);
        let mut conflicts = 0;
        loop {
            match allocation(&claim) {
                _ if claim.uid() != uid || claim.is_deleting() => return changed("deleted"),
                None if !is_new => return changed("deallocated elsewhere"),
                Some(_) if !has_same_devices(&claim, wanted) => return changed("allocated elsewhere"),
                Some(_) if is_reserved_for(&claim, &self.uid) => return Ok(claim),
                _ => {}
            }
            let error = match self.add_reservation(&api, claim, wanted).await {
                Ok(written) => return Ok(written),
                Err(error) => error,
            };
            // A request without a response may have succeeded, so the claim is read after any error.
            conflicts += 1;
            let retries = error.is_conflict() && conflicts <= MAX_CONFLICTS;
            if retries {
                tokio::time::sleep(backoff.next_delay()).await;
            }
            claim = self.observe(until_known(|| api.get(&key.name)).await?);
            if !retries {
                return Err(error);
            }
        }
    }

    async fn add_reservation(
        &self,
        api: &Api<ResourceClaim>,
        mut claim: ResourceClaim,
        wanted: &ResourceClaim,
    ) -> Result<ResourceClaim, Error> {
        let params = PostParams::default();
        if allocation(&claim).is_none() && add_finalizer(&mut claim) {
            claim = api.update(&params, &claim).await?;
        }
        let status = claim.status.get_or_insert_default();
        status.allocation = status.allocation.take().or_else(|| allocation(wanted).cloned());
        status.reserved_for.get_or_insert_default().push(ResourceClaimConsumerReference {
            api_group: None,
            resource: "pods".to_owned(),
            name: self.pod.name.clone(),
            uid: self.uid.clone(),
        });
        Ok(self.observe(until_known(|| api.update_status(&params, &claim)).await?))
    }

    /// Creates and allocates the claim for the Pod's extended resources, and names it in the Pod's status.
    pub(super) async fn create(
        &self,
        client: &Client,
        wanted: &ResourceClaim,
        mappings: &[ContainerExtendedResourceRequest],
    ) -> Result<(), Error> {
        let mut claim = ResourceClaim { status: None, ..wanted.clone() };
        add_finalizer(&mut claim);
        let created = self.observe(self.claims(client).create_with_retry(&claim).await?);
        self.reserve(client, wanted, created, true).await?;
        let status = json!({"resourceClaimName": wanted.metadata.name, "requestMappings": mappings});
        self.set_extended_claim_status(client, status).await
    }

    async fn set_extended_claim_status(&self, client: &Client, status: Value) -> Result<(), Error> {
        let patch = json!({"metadata": {"uid": self.uid}, "status": {"extendedResourceClaimStatus": status}});
        let pods = client.namespaced::<Pod>(&self.pod.namespace);
        pods.patch_status(&self.pod.name, &PatchParams::default(), &Patch::Merge(patch)).await.map(drop)
    }

    /// Deletes the claim, or removes the Pod's reservation and, unless others remain, the allocation.
    pub(super) async fn release(&self, client: &Client, claim: &ResourceClaim, deletes: bool) -> Result<(), Error> {
        // A binding that got no response may have succeeded.
        let pod = client.namespaced::<Pod>(&self.pod.namespace).get(&self.pod.name).await?;
        if pod.spec.is_some_and(|spec| spec.node_name.is_some()) {
            return Err(Status::bad_request("the Pod is bound").into());
        }
        let (api, params, name, mut claim) =
            (self.claims(client), PostParams::default(), claim.key().name, claim.clone());
        if deletes {
            self.set_extended_claim_status(client, Value::Null).await?;
            claim.metadata.finalizers.iter_mut().for_each(|finalizers| finalizers.retain(|it| it != FINALIZER));
            self.observe(api.update(&params, &claim).await?);
            let deleted = api.delete(&name, &DeleteParams::uid(claim.uid())).await?;
            deleted.into_iter().for_each(|claim| drop(self.observe(claim)));
            return Ok(());
        }
        let others = Vec::from_iter(consumers(&claim).iter().filter(|it| it.uid != self.uid).cloned());
        let kept = claim.status.take().filter(|_| !others.is_empty());
        claim.status =
            Some(kept.map(|it| ResourceClaimStatus { reserved_for: Some(others), ..it }).unwrap_or_default());
        let written = until_known(|| api.update_status(&params, &claim)).await;
        let latest = match &written {
            Ok(claim) => claim.clone(),
            Err(_) => until_known(|| api.get(&name)).await?,
        };
        self.observe(latest);
        written.map(drop)
    }

    fn claims(&self, client: &Client) -> Api<ResourceClaim> {
        client.namespaced(&self.pod.namespace)
    }
}

/// Returns whether it was missing.
fn add_finalizer(claim: &mut ResourceClaim) -> bool {
    let finalizers = claim.metadata.finalizers.get_or_insert_default();
    let is_missing = !finalizers.iter().any(|finalizer| finalizer == FINALIZER);
    finalizers.extend(is_missing.then(|| FINALIZER.to_owned()));
    is_missing
}

fn has_same_devices(a: &ResourceClaim, b: &ResourceClaim) -> bool {
    let [a, b] = [a, b].map(|claim| {
        let devices = results(claim).iter().map(|it| (&it.driver, &it.pool, &it.device, &it.share_id));
        (Vec::from_iter(devices), allocation(claim).map(|allocation| &allocation.node_selector))
    });
    a == b
}

/// Whether an admission webhook could not be called. Upstream's Status has no reason or cause for that, only a message.
fn is_webhook_failure(error: &Error) -> bool {
    error.status().is_some_and(|status| status.code() == 500 && status.message.contains("failed calling webhook"))
}

/// Repeats a request until its outcome is known. A failed admission webhook is a 500 too, but then nothing was stored,
/// and its backend may be waiting for this scheduler.
async fn until_known<T, F: Future<Output = Result<T, Error>>>(request: impl Fn() -> F) -> Result<T, Error> {
    let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(5));
    let mut last_unknown: Option<Instant> = None;
    loop {
        match request().await {
            Err(error) if error.is_outcome_unknown() || error.is_too_many_requests() => {
                if !is_webhook_failure(&error) {
                    last_unknown = Some(Instant::now());
                } else if last_unknown.is_none_or(|at| at.elapsed() > REQUEST_TIMEOUT) {
                    return Err(error);
                }
                tracing::warn!("retrying a request for a ResourceClaim: {error}");
                tokio::time::sleep(backoff.next_delay()).await;
            }
            result => return result,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use super::*;

    async fn attempts(messages: &[&str]) -> usize {
        let count = AtomicUsize::new(0);
        let request = || async {
            let message = messages[count.fetch_add(1, Ordering::Relaxed).min(messages.len() - 1)];
            Err::<(), Error>(Status::internal(message).into())
        };
        until_known(request).await.unwrap_err();
        count.into_inner()
    }

    #[tokio::test(start_paused = true)]
    async fn a_failing_webhook_ends_the_retries_once_no_earlier_attempt_can_succeed() {
        let webhook = "failed calling webhook \"a.example.com\": connection refused";
        assert_eq!(attempts(&[webhook]).await, 1);
        let started = Instant::now();
        attempts(&["etcdserver: request timed out", webhook]).await;
        assert!(started.elapsed() > REQUEST_TIMEOUT);
    }
}
