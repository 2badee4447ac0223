//! Decides the next step for an object from the state of its owners and dependents. No I/O.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use trireme_client::Propagation;
use trireme_machinery::meta::{FOREGROUND, ORPHAN};

use super::graph::GraphObject;
use super::vertex::Vertex;

/// The state of an owner.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OwnerState {
    /// It exists.
    Solid,
    /// It does not exist (any more).
    Absent,
    /// It is being deleted in the foreground, and waits for its dependents.
    DeletingDependents,
    /// Its kind is not served, so its state is unknown.
    Unknown,
}

/// The next step for an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    Nothing,
    /// Remove the owners with these UIDs from its references.
    RemoveOwners(Vec<String>),
    /// Delete it. In a cycle of waiting owners, first make its references non-blocking.
    Delete {
        propagation: Propagation,
        unblock: bool,
    },
    /// Remove this finalizer, whose work is done.
    RemoveFinalizer(&'static str),
    /// These dependents must be deleted or released first.
    Foreground(Vec<usize>),
    Orphan(Vec<usize>),
}

/// Plans for a terminating object, by its finalizers.
pub(super) fn plan_terminating(object: &Vertex, dependents: &[GraphObject]) -> Step {
    if object.orphan {
        let indexes: Vec<usize> = (0..dependents.len()).collect();
        return if indexes.is_empty() { Step::RemoveFinalizer(ORPHAN) } else { Step::Orphan(indexes) };
    }
    if !object.foreground {
        return Step::Nothing;
    }
    let blocks = |r: &OwnerReference| *r.uid == *object.uid && r.block_owner_deletion == Some(true);
    let blocking: Vec<usize> =
        (0..dependents.len()).filter(|at| dependents[*at].object.owners.iter().any(blocks)).collect();
    if blocking.is_empty() { Step::RemoveFinalizer(FOREGROUND) } else { Step::Foreground(blocking) }
}

/// Plans for an object with owners. `owner_states` is in the order of its references, and `dependents_waiting`
/// indicates, for each dependent, whether it is waiting for its own dependents.
pub(super) fn plan_live(object: &Vertex, owner_states: &[OwnerState], dependents_waiting: &[bool]) -> Step {
    let uids = |states: &[OwnerState]| -> Vec<String> {
        let pairs = object.owners.iter().zip(owner_states);
        pairs.filter(|(_, owner)| states.contains(owner)).map(|(r, _)| r.uid.clone()).collect()
    };
    if owner_states.is_empty() || owner_states.contains(&OwnerState::Unknown) {
        return Step::Nothing;
    }
    if owner_states.contains(&OwnerState::Solid) {
        let stale = uids(&[OwnerState::Absent, OwnerState::DeletingDependents]);
        return if stale.is_empty() { Step::Nothing } else { Step::RemoveOwners(stale) };
    }
    if owner_states.contains(&OwnerState::DeletingDependents) && !dependents_waiting.is_empty() {
        return Step::Delete { propagation: Propagation::Foreground, unblock: dependents_waiting.contains(&true) };
    }
    let propagation = if object.orphan {
        Propagation::Orphan
    } else if object.foreground {
        Propagation::Foreground
    } else {
        Propagation::Background
    };
    Step::Delete { propagation, unblock: false }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};
    use std::sync::Arc;
    use trireme_client::ApiResource;

    fn object(meta: Value) -> Vertex {
        serde_json::from_value(json!({"metadata": meta})).unwrap()
    }

    fn owned(uids: &[&str]) -> Vertex {
        let refs: Vec<_> =
            uids.iter().map(|u| json!({"apiVersion": "v1", "kind": "ConfigMap", "name": u, "uid": u})).collect();
        object(json!({"name": "x", "uid": "x", "ownerReferences": refs}))
    }

    fn dependent(block: bool) -> GraphObject {
        let meta = json!({"name": "d", "uid": "d", "ownerReferences":
            [{"apiVersion": "v1", "kind": "ConfigMap", "name": "o", "uid": "o", "blockOwnerDeletion": block}]});
        let resource = ApiResource {
            group: String::new(),
            version: "v1".into(),
            kind: "ConfigMap".into(),
            plural: "configmaps".into(),
            namespaced: true,
        };
        GraphObject { resource, object: Arc::new(object(meta)) }
    }

    #[test]
    fn an_object_without_existing_owners_is_deleted() {
        let delete = |propagation| Step::Delete { propagation, unblock: false };
        assert_eq!(plan_live(&owned(&["a"]), &[OwnerState::Absent], &[]), delete(Propagation::Background));
        assert_eq!(plan_live(&owned(&["a"]), &[OwnerState::DeletingDependents], &[]), delete(Propagation::Background));
        assert_eq!(
            plan_live(&owned(&["a"]), &[OwnerState::DeletingDependents], &[false]),
            delete(Propagation::Foreground)
        );
        assert_eq!(
            plan_live(&owned(&["a"]), &[OwnerState::DeletingDependents], &[true]),
            Step::Delete { propagation: Propagation::Foreground, unblock: true }
        );
    }

    #[test]
    fn object_with_an_existing_owner_is_not_deleted() {
        assert_eq!(plan_live(&owned(&["a"]), &[OwnerState::Solid], &[]), Step::Nothing);
        assert_eq!(
            plan_live(&owned(&["a", "b"]), &[OwnerState::Solid, OwnerState::Absent], &[]),
            Step::RemoveOwners(vec!["b".into()])
        );
        assert_eq!(plan_live(&owned(&["a"]), &[OwnerState::Unknown], &[]), Step::Nothing);
    }

    #[test]
    fn a_foreground_deletion_waits_for_blocking_dependents() {
        let owner = object(
            json!({"name": "o", "uid": "o", "deletionTimestamp": "2026-01-01T00:00:00Z", "finalizers": [FOREGROUND]}),
        );
        assert_eq!(plan_terminating(&owner, &[dependent(false), dependent(true)]), Step::Foreground(vec![1]));
        assert_eq!(plan_terminating(&owner, &[dependent(false)]), Step::RemoveFinalizer(FOREGROUND));
    }

    #[test]
    fn dependents_are_orphaned_first() {
        let owner = object(
            json!({"name": "o", "uid": "o", "deletionTimestamp": "2026-01-01T00:00:00Z", "finalizers": [ORPHAN]}),
        );
        assert_eq!(plan_terminating(&owner, &[dependent(true)]), Step::Orphan(vec![0]));
        assert_eq!(plan_terminating(&owner, &[]), Step::RemoveFinalizer(ORPHAN));
    }
}
