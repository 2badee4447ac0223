//! Plans a template's history of ControllerRevisions. No I/O.

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::api::apps::v1::ControllerRevision;
use k8s_openapi::api::core::v1::PodTemplateSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::apimachinery::pkg::runtime::RawExtension;
use serde_json::{Value, json};
use trireme_client::{Object, TypedResource};
use trireme_machinery::infallible;

use super::{hash, owner};

/// The label that holds the revision hash, on revisions and Pods.
pub(crate) const HASH_LABEL: &str = "controller-revision-hash";

/// The revision of the current template, and the write that makes it the newest.
#[derive(Debug)]
pub(crate) struct CurrentRevision {
    /// The revision. Without a resourceVersion it must be created.
    pub(crate) revision: ControllerRevision,
    /// It exists with a lower number, and must be updated.
    pub(crate) renumbered: bool,
    /// The other revisions, oldest first.
    pub(crate) old: Vec<Arc<ControllerRevision>>,
}

impl CurrentRevision {
    /// The hash label of this revision's Pods.
    pub(crate) fn hash(&self) -> &str {
        hash_of(&self.revision.metadata)
    }
}

/// The revision hash of an object.
pub(crate) fn hash_of(meta: &ObjectMeta) -> &str {
    meta.labels.as_ref().and_then(|l| l.get(HASH_LABEL)).map_or("", String::as_str)
}

/// The template as a revision stores it: a patch that restores it.
pub(crate) fn data(template: &PodTemplateSpec) -> Value {
    let mut template = infallible::to_value(template);
    if let Some(fields) = template.as_object_mut() {
        fields.insert("$patch".to_owned(), json!("replace"));
    }
    json!({"spec": {"template": template}})
}

fn number(revision: &ControllerRevision) -> i64 {
    revision.revision.unwrap_or(0)
}

/// Finds the owner's revision of the current template, or builds it.
pub(crate) fn current<O: TypedResource>(
    owner: &O,
    template: &PodTemplateSpec,
    collisions: Option<i32>,
    revisions: &[Arc<ControllerRevision>],
) -> CurrentRevision {
    let desired = data(template);
    let is_equal =
        |r: &ControllerRevision| hash::without_empty(r.data.0.clone()) == hash::without_empty(desired.clone());
    let (mut equal, mut old): (Vec<_>, Vec<_>) = revisions.iter().cloned().partition(|r| is_equal(r));
    old.sort_by_key(|r| (number(r), r.key()));
    equal.sort_by_key(|r| (number(r), r.key()));
    let next = old.last().map_or(0, |r| number(r)) + 1;
    // Of several equal revisions, the newest is current.
    if let Some(found) = equal.pop() {
        old.extend(equal);
        old.sort_by_key(|r| (number(r), r.key()));
        let renumbered = number(&found) < next;
        let mut revision = (*found).clone();
        if renumbered {
            revision.revision = Some(next);
        }
        return CurrentRevision { revision, renumbered, old };
    }
    let hash = hash::template_hash(&hash::without_empty(desired.clone()), collisions);
    let name = owner.meta().name.clone().unwrap_or_default();
    let mut labels = template.metadata.as_ref().and_then(|m| m.labels.clone()).unwrap_or_default();
    labels.insert(HASH_LABEL.to_owned(), hash.clone());
    let revision = ControllerRevision {
        metadata: ObjectMeta {
            name: Some(format!("{name}-{hash}")),
            namespace: owner.meta().namespace.clone(),
            labels: Some(labels),
            annotations: owner.meta().annotations.clone(),
            owner_references: Some(vec![owner::reference_to(owner)]),
            ..ObjectMeta::default()
        },
        data: RawExtension(desired),
        revision: Some(next),
    };
    CurrentRevision { revision, renumbered: false, old }
}

/// The old revisions beyond the limit that no Pod uses.
pub(crate) fn prunable(
    old: &[Arc<ControllerRevision>],
    limit: Option<i32>,
    live: &BTreeSet<String>,
) -> Vec<Arc<ControllerRevision>> {
    let limit = usize::try_from(limit.unwrap_or(10)).unwrap_or(0);
    let unused = old.iter().filter(|r| !live.contains(hash_of(&r.metadata)));
    unused.take(old.len().saturating_sub(limit)).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use k8s_openapi::api::apps::v1::DaemonSet;

    fn owner() -> DaemonSet {
        serde_json::from_value(json!({"metadata": {"name": "d", "uid": "u"}})).unwrap()
    }

    fn template(image: &str) -> PodTemplateSpec {
        serde_json::from_value(
            json!({"metadata": {"labels": {"app": "d"}}, "spec": {"containers": [{"name": "c", "image": image}]}}),
        )
        .unwrap()
    }

    #[test]
    fn a_rollback_reuses_its_revision_with_a_new_number() {
        let mut revisions: Vec<Arc<ControllerRevision>> = Vec::new();
        for image in ["a", "b"] {
            let current = current(&owner(), &template(image), None, &revisions);
            assert_eq!(current.revision.revision, Some(i64::try_from(revisions.len()).unwrap() + 1));
            revisions.push(Arc::new(current.revision));
        }
        let rollback = current(&owner(), &template("a"), None, &revisions);
        assert!(rollback.renumbered);
        assert_eq!((rollback.revision.revision, rollback.old.len()), (Some(3), 1));
        assert_eq!(rollback.hash(), hash_of(&revisions[0].metadata));
        let unchanged = current(&owner(), &template("b"), None, &revisions);
        assert!(!unchanged.renumbered);
    }

    #[test]
    fn revisions_of_live_pods_are_retained() {
        let mut revisions: Vec<Arc<ControllerRevision>> = Vec::new();
        for image in ["a", "b", "c"] {
            revisions.push(Arc::new(current(&owner(), &template(image), None, &revisions).revision));
        }
        let live = BTreeSet::from([hash_of(&revisions[0].metadata).to_owned()]);
        let numbers: Vec<_> = prunable(&revisions, Some(1), &live).iter().map(|r| r.revision).collect();
        assert_eq!(numbers, [Some(2), Some(3)]);
        assert!(prunable(&revisions, Some(3), &live).is_empty());
    }
}
