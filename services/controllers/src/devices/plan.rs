//! Decides which ResourceClaims to create, reserve and release.

use k8s_openapi::api::core::v1::PodResourceClaim;
use k8s_openapi::api::resource::v1::{ResourceClaim, ResourceClaimConsumerReference, ResourceClaimTemplate};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use trireme_client::Object;

use super::consumers;
use crate::common::{owner, pods};
use crate::slim::Pod;

/// Marks a claim that the scheduler has allocated.
const FINALIZER: &str = "resource.kubernetes.io/delete-protection";
/// The entry of its Pod's `resourceClaims` that a claim was generated for.
const ENTRY_ANNOTATION: &str = "resource.kubernetes.io/pod-claim-name";
const MAX_CONSUMERS: usize = 256;
/// Leaves room for the random suffix in a name of 63 characters.
const MAX_PREFIX_LENGTH: usize = 57;

pub(super) fn entries(pod: &Pod) -> &[PodResourceClaim] {
    pod.spec.as_ref().and_then(|spec| spec.resource_claims.as_deref()).unwrap_or_default()
}

/// The name of an entry's claim: `None` until it is generated, and `Some(None)` if the Pod's status waives it.
pub(super) fn claim_name<'a>(pod: &'a Pod, entry: &'a PodResourceClaim) -> Option<Option<&'a str>> {
    if let Some(name) = &entry.resource_claim_name {
        return Some(Some(name));
    }
    let statuses = pod.status.as_ref()?.resource_claim_statuses.as_ref()?;
    Some(statuses.iter().find(|status| status.name == entry.name)?.resource_claim_name.as_deref())
}

pub(super) fn is_bound(pod: &Pod) -> bool {
    pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()).is_some_and(|node| !node.is_empty())
}

/// Whether the Pod will never use its devices again.
pub(super) fn is_done(pod: &Pod) -> bool {
    pods::is_finished(pod) || pod.is_deleting() && !is_bound(pod)
}

pub(super) fn is_generated_for(claim: &ResourceClaim, entry: &PodResourceClaim) -> bool {
    claim.metadata.annotations.as_ref().and_then(|it| it.get(ENTRY_ANNOTATION)) == Some(&entry.name)
}

pub(super) fn generate(pod: &Pod, entry: &PodResourceClaim, template: &ResourceClaimTemplate) -> ResourceClaim {
    let template = template.spec.clone().unwrap_or_default();
    let ObjectMeta { labels, mut annotations, .. } = template.metadata.unwrap_or_default();
    annotations.get_or_insert_default().insert(ENTRY_ANNOTATION.to_owned(), entry.name.clone());
    let metadata = ObjectMeta {
        generate_name: Some(name_prefix(&pod.key().name, &entry.name)),
        namespace: pod.metadata.namespace.clone(),
        owner_references: Some(vec![OwnerReference { block_owner_deletion: None, ..owner::reference_to(pod) }]),
        labels,
        annotations,
        ..ObjectMeta::default()
    };
    ResourceClaim { metadata, spec: template.spec, status: None }
}

/// Long names are shortened in proportion, so that both stay recognizable.
fn name_prefix(pod: &str, entry: &str) -> String {
    let prefix = format!("{pod}-{entry}-");
    if prefix.len() <= MAX_PREFIX_LENGTH {
        return prefix;
    }
    // Neither part may be empty or end in a dot or a dash, which could make the name invalid.
    let shorten = |name: &str| {
        let start = String::from_iter(name.chars().take((name.len() * MAX_PREFIX_LENGTH / prefix.len()).max(1)));
        start.trim_end_matches(['.', '-']).to_owned()
    };
    format!("{}-{}", shorten(pod), shorten(entry))
}

/// The consumers with the Pod added, if it was bound without the scheduler and can share the claim.
pub(super) fn reserve(pod: &Pod, claim: &ResourceClaim) -> Option<Vec<ResourceClaimConsumerReference>> {
    let current = consumers(claim);
    let is_usable = is_allocated(claim) && !claim.is_deleting() && current.len() < MAX_CONSUMERS;
    if !is_usable || !is_bound(pod) || current.iter().any(|consumer| consumer.uid == pod.uid()) {
        return None;
    }
    let (name, uid) = (pod.key().name, pod.uid().to_owned());
    Some([current, &[ResourceClaimConsumerReference { api_group: None, resource: "pods".into(), name, uid }]].concat())
}

fn is_allocated(claim: &ResourceClaim) -> bool {
    claim.status.as_ref().is_some_and(|status| status.allocation.is_some())
}

/// The writes to a claim, in this order.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Release {
    /// The remaining consumers, if the status changes.
    pub(super) consumers: Option<Vec<ResourceClaimConsumerReference>>,
    pub(super) deallocate: bool,
    /// The remaining finalizers, if they change.
    pub(super) finalizers: Option<Vec<String>>,
    pub(super) delete: bool,
}

/// `departed` has the UIDs of the consumers that are done or gone, and `owner` is the Pod with the owner's name.
pub(super) fn release(claim: &ResourceClaim, departed: &[&str], owner: Option<&Pod>) -> Release {
    let remaining = Vec::from_iter(consumers(claim).iter().filter(|it| !departed.contains(&it.uid.as_str())).cloned());
    let (has_changed, is_unused) = (remaining.len() < consumers(claim).len(), remaining.is_empty());
    let finalizers = claim.metadata.finalizers.as_deref().unwrap_or_default();
    // The scheduler adds the finalizer before it allocates and reserves, so being unused is not enough.
    let is_released = is_unused && (has_changed || claim.is_deleting()) && finalizers.iter().any(|it| it == FINALIZER);
    let deallocate = is_released && is_allocated(claim);
    // The garbage collector deletes the claims of a Pod that is gone.
    let is_owner_done = owner.is_some_and(|pod| owner::is_controlled_by(&claim.metadata, pod.uid()) && is_done(pod));
    Release {
        consumers: (has_changed || deallocate).then_some(remaining),
        deallocate,
        finalizers: is_released.then(|| finalizers.iter().filter(|it| *it != FINALIZER).cloned().collect()),
        delete: is_unused && is_owner_done && !claim.is_deleting(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn claim(metadata: &Value, users: &[&str]) -> ResourceClaim {
        let users = Vec::from_iter(users.iter().map(|uid| json!({"resource": "pods", "name": uid, "uid": uid})));
        from_value(json!({"metadata": metadata, "status": {"allocation": {}, "reservedFor": users}})).unwrap()
    }

    fn pod(node: &str, phase: &str) -> Pod {
        let metadata = json!({"name": "a", "uid": "a"});
        from_value(json!({"metadata": metadata, "spec": {"nodeName": node}, "status": {"phase": phase}})).unwrap()
    }

    #[test]
    fn devices_are_freed_when_the_last_consumer_departs() {
        let allocated = json!({"finalizers": [FINALIZER, "other"]});
        let shared = claim(&allocated, &["a", "b"]);
        assert_eq!(release(&shared, &[], None), Release::default());
        let one_left = Release { consumers: Some(consumers(&shared)[1..].to_vec()), ..Release::default() };
        assert_eq!(release(&shared, &["a"], None), one_left);
        let freed = Release {
            consumers: Some(vec![]),
            deallocate: true,
            finalizers: Some(vec!["other".into()]),
            delete: false,
        };
        assert_eq!(release(&shared, &["a", "b"], None), freed);

        assert_eq!(release(&claim(&allocated, &[]), &[], None), Release::default());
        let deleting = json!({"finalizers": [FINALIZER, "other"], "deletionTimestamp": "2026-01-01T00:00:00Z"});
        assert_eq!(release(&claim(&deleting, &[]), &[], None), freed);
        assert_eq!(release(&claim(&deleting, &["a"]), &[], None), Release::default());
        assert!(!release(&claim(&json!({}), &["a"]), &["a"], None).deallocate, "another allocator made it");
    }

    #[test]
    fn a_generated_claim_is_deleted_once_its_pod_is_done_and_no_other_uses_it() {
        let owned = json!({"ownerReferences": [owner::reference_to(&pod("", ""))]});
        let deletes = |users, phase| release(&claim(&owned, users), &[], Some(&pod("n", phase))).delete;
        assert_eq!([deletes(&[], "Failed"), deletes(&[], "Pending"), deletes(&["b"], "Failed")], [true, false, false]);
    }

    #[test]
    fn only_a_bound_pod_is_added_to_the_consumers() {
        let added = |node, users| reserve(&pod(node, "Pending"), &claim(&json!({}), users)).map(|users| users.len());
        assert_eq!([added("n", &["b"]), added("", &["b"]), added("n", &["a"])], [Some(2), None, None]);
    }

    #[test]
    fn long_names_are_shortened_in_proportion() {
        assert_eq!(name_prefix("web", "gpu"), "web-gpu-");
        assert_eq!(name_prefix(&"p".repeat(63), &"c".repeat(63)), format!("{}-{}", "p".repeat(28), "c".repeat(28)));
        assert!(name_prefix("p", &"c".repeat(63)).starts_with("p-c"));
    }
}
