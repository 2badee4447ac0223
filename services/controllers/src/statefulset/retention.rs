//! The claim retention policy. It only sets owner references; the garbage collector deletes the claims.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use trireme_client::Object;

use super::identity;
use crate::common::owner;
use crate::slim::Pod;

/// The owner references that an ordinal's claim should have, or `None` if they are unchanged.
pub(super) fn desired_owners(
    set: &StatefulSet,
    ordinal: i32,
    pod: Option<&Pod>,
    claim: &PersistentVolumeClaim,
) -> Option<Vec<OwnerReference>> {
    let before = claim.metadata.owner_references.as_deref().unwrap_or_default();
    let is_set_or_pod =
        |owner: &OwnerReference| owner.uid == set.uid() || pod.is_some_and(|pod| owner.uid == pod.uid());
    let mut after: Vec<_> = before.iter().filter(|owner| !is_set_or_pod(owner)).cloned().collect();
    // A claim with another controller, such as an earlier Pod of the same name, is not taken over.
    if after.iter().all(|owner| owner.controller != Some(true)) {
        let policy = set.spec.persistent_volume_claim_retention_policy.clone().unwrap_or_default();
        if policy.when_scaled.as_deref() == Some("Delete") && !identity::ordinals(set).contains(&ordinal) {
            after.extend(pod.map(owner::reference_to));
        } else if policy.when_deleted.as_deref() == Some("Delete") {
            after.push(owner::reference_to(set));
        }
    }
    (after.len() != before.len() || after.iter().any(|owner| !before.contains(owner))).then_some(after)
}

/// Whether the claim is being deleted with an earlier Pod of this name. A new Pod must wait for a new claim.
pub(super) fn is_condemned(claim: &PersistentVolumeClaim, pod: &str) -> bool {
    claim.is_deleting() || owner::controller_key::<Pod>(claim).is_some_and(|owner| owner.name == pod)
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn the_policy_decides_the_owner() {
        for (scaled, deleted, ordinal, before, after) in [
            ("Retain", "Retain", 0, "set", Some("")),
            ("Retain", "Delete", 1, "set", None),
            ("Delete", "Delete", 1, "set", Some("pod")),
            ("Delete", "Delete", 0, "pod", Some("set")),
            ("Delete", "Retain", 0, "pod", Some("")),
            ("Delete", "Delete", 1, "other", None),
        ] {
            let policy = json!({"whenScaled": scaled, "whenDeleted": deleted});
            let set: StatefulSet = from_value(
                json!({"metadata": {"uid": "set"}, "spec": {"persistentVolumeClaimRetentionPolicy": policy}}),
            )
            .unwrap();
            let pod = from_value(json!({"metadata": {"uid": "pod"}})).unwrap();
            let mut claim = PersistentVolumeClaim::default();
            claim.metadata.owner_references =
                Some(vec![OwnerReference { uid: before.into(), ..owner::reference_to(&set) }]);
            let uids = desired_owners(&set, ordinal, Some(&pod), &claim)
                .map(|refs| refs.into_iter().map(|o| o.uid).collect::<String>());
            assert_eq!(uids.as_deref(), after, "{policy} {ordinal} {before}");
        }
    }
}
