//! Decides an object's fate from the state of its owners and dependents. No I/O.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use trireme_client::Propagation;
use trireme_machinery::meta::{FOREGROUND, ORPHAN};

use super::graph::Found;
use super::vertex::Vertex;

/// The state of an owner.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Owner {
    /// It exists.
    Solid,
    /// It does not exist (any more).
    Absent,
    /// It is being deleted in the foreground, and waits for its dependents.
    Waiting,
    /// Its kind is not served, so its state is unknown.
    Unknown,
}

/// The next step for an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    Nothing,
    /// Remove the owners with these UIDs from its references.
    Disown(Vec<String>),
    /// Delete it. In a cycle of waiting owners, first make its references non-blocking.
    Delete {
        propagation: Propagation,
        unblock: bool,
    },
    /// Remove this finalizer, whose work is done.
    Finish(&'static str),
    /// These dependents must be deleted or released first.
    Foreground(Vec<usize>),
    Orphan(Vec<usize>),
}

/// Plans for a terminating object, by its finalizers.
pub(super) fn plan_terminating(object: &Vertex, dependents: &[Found]) -> Step {
    if object.orphan {
        let all: Vec<usize> = (0..dependents.len()).collect();
        return if all.is_empty() { Step::Finish(ORPHAN) } else { Step::Orphan(all) };
    }
    if !object.foreground {
        return Step::Nothing;
    }
    let blocks = |r: &OwnerReference| *r.uid == *object.uid && r.block_owner_deletion == Some(true);
    let blocking: Vec<usize> =
        (0..dependents.len()).filter(|at| dependents[*at].object.owners.iter().any(blocks)).collect();
    if blocking.is_empty() { Step::Finish(FOREGROUND) } else { Step::Foreground(blocking) }
}

/// Plans for an object with owners. `found` is in the order of its references, and `dependents` has, for each
/// dependent, whether that waits for its own.
pub(super) fn plan_live(object: &Vertex, found: &[Owner], dependents: &[bool]) -> Step {
    let uids = |wanted: &[Owner]| -> Vec<String> {
        let pairs = object.owners.iter().zip(found);
        pairs.filter(|(_, owner)| wanted.contains(owner)).map(|(r, _)| r.uid.clone()).collect()
    };
    if found.is_empty() || found.contains(&Owner::Unknown) {
        return Step::Nothing;
    }
    if found.contains(&Owner::Solid) {
        let rest = uids(&[Owner::Absent, Owner::Waiting]);
        return if rest.is_empty() { Step::Nothing } else { Step::Disown(rest) };
    }
    if found.contains(&Owner::Waiting) && !dependents.is_empty() {
        return Step::Delete { propagation: Propagation::Foreground, unblock: dependents.contains(&true) };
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

    fn dependent(block: bool) -> Found {
        let meta = json!({"name": "d", "uid": "d", "ownerReferences":
            [{"apiVersion": "v1", "kind": "ConfigMap", "name": "o", "uid": "o", "blockOwnerDeletion": block}]});
        let resource = ApiResource {
            group: String::new(),
            version: "v1".into(),
            kind: "ConfigMap".into(),
            plural: "configmaps".into(),
            namespaced: true,
        };
        Found { resource, object: Arc::new(object(meta)) }
    }

    #[test]
    fn an_object_without_existing_owners_is_deleted() {
        let delete = |propagation| Step::Delete { propagation, unblock: false };
        assert_eq!(plan_live(&owned(&["a"]), &[Owner::Absent], &[]), delete(Propagation::Background));
        assert_eq!(plan_live(&owned(&["a"]), &[Owner::Waiting], &[]), delete(Propagation::Background));
        assert_eq!(plan_live(&owned(&["a"]), &[Owner::Waiting], &[false]), delete(Propagation::Foreground));
        assert_eq!(
            plan_live(&owned(&["a"]), &[Owner::Waiting], &[true]),
            Step::Delete { propagation: Propagation::Foreground, unblock: true }
        );
    }

    #[test]
    fn one_owner_that_exists_keeps_it() {
        assert_eq!(plan_live(&owned(&["a"]), &[Owner::Solid], &[]), Step::Nothing);
        assert_eq!(plan_live(&owned(&["a", "b"]), &[Owner::Solid, Owner::Absent], &[]), Step::Disown(vec!["b".into()]));
        assert_eq!(plan_live(&owned(&["a"]), &[Owner::Unknown], &[]), Step::Nothing);
    }

    #[test]
    fn a_foreground_deletion_waits_for_blocking_dependents() {
        let owner = object(
            json!({"name": "o", "uid": "o", "deletionTimestamp": "2026-01-01T00:00:00Z", "finalizers": [FOREGROUND]}),
        );
        assert_eq!(plan_terminating(&owner, &[dependent(false), dependent(true)]), Step::Foreground(vec![1]));
        assert_eq!(plan_terminating(&owner, &[dependent(false)]), Step::Finish(FOREGROUND));
    }

    #[test]
    fn dependents_are_orphaned_first() {
        let owner = object(
            json!({"name": "o", "uid": "o", "deletionTimestamp": "2026-01-01T00:00:00Z", "finalizers": [ORPHAN]}),
        );
        assert_eq!(plan_terminating(&owner, &[dependent(true)]), Step::Orphan(vec![0]));
        assert_eq!(plan_terminating(&owner, &[]), Step::Finish(ORPHAN));
    }
}
