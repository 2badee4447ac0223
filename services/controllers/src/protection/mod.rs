//! Protects objects that are in use. Admission or the kind's controller adds a finalizer, and the controller removes it
//! from a deleted object once it is unused.

pub(crate) mod claims;
pub(crate) mod classes;
pub(crate) mod service_cidrs;
pub(crate) mod usage;
pub(crate) mod volumes;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use trireme_client::{Api, Error, Object, PostParams, TypedResource};

/// What to do with an object's finalizer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FinalizerAction {
    /// The object was created without the admission plugin.
    Add,
    /// The object is deleted and unused.
    Remove,
}

fn has_finalizer(meta: &ObjectMeta, finalizer: &str) -> bool {
    meta.finalizers.iter().flatten().any(|name| name == finalizer)
}

/// Whether the object is terminating and has the finalizer, or is live and lacks it.
fn needs_update(object: &impl Object, finalizer: &str) -> bool {
    object.is_deleting() == has_finalizer(object.meta(), finalizer)
}

/// Decides whether to add or remove the finalizer. Calls `is_used` only if the decision depends on it.
fn plan(object: &impl Object, finalizer: &str, is_used: impl FnOnce() -> bool) -> Option<FinalizerAction> {
    match (needs_update(object, finalizer), object.is_deleting()) {
        (true, true) => (!is_used()).then_some(FinalizerAction::Remove),
        (true, false) => Some(FinalizerAction::Add),
        (false, _) => None,
    }
}

/// A copy of the object with the finalizer added or removed.
fn apply_action<K: Object>(object: &K, finalizer: &str, action: FinalizerAction) -> K {
    let mut next = object.clone();
    let finalizers = next.meta_mut().finalizers.get_or_insert_default();
    match action {
        FinalizerAction::Add => finalizers.push(finalizer.to_owned()),
        FinalizerAction::Remove => finalizers.retain(|name| name != finalizer),
    }
    next
}

async fn write<K: TypedResource>(
    api: &Api<K>,
    object: &K,
    finalizer: &str,
    action: FinalizerAction,
) -> Result<(), Error> {
    // The update is conditional on the cached version.
    match api.update(&PostParams::default(), &apply_action(object, finalizer, action)).await {
        Err(error) if error.is_not_found() => Ok(()),
        other => other.map(drop),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use k8s_openapi::api::core::v1::PersistentVolume;
    use serde_json::json;

    const FINALIZER: &str = "kubernetes.io/pv-protection";

    fn volume(deleted: bool, finalizers: &[&str]) -> PersistentVolume {
        let deleted = deleted.then_some("2026-01-01T00:00:00Z");
        serde_json::from_value(
            json!({"metadata": {"name": "v", "deletionTimestamp": deleted, "finalizers": finalizers}}),
        )
        .unwrap()
    }

    #[test]
    fn the_finalizer_is_added_to_live_and_removed_from_unused_deleted_objects() {
        let action = |deleted, finalizers: &[&str], used| plan(&volume(deleted, finalizers), FINALIZER, || used);
        assert_eq!(action(true, &[FINALIZER], false), Some(FinalizerAction::Remove));
        assert_eq!(action(true, &[FINALIZER], true), None);
        assert_eq!(action(true, &["example.com/mine"], false), None, "only another finalizer remains");
        assert_eq!(action(false, &[FINALIZER], false), None);
        assert_eq!(action(false, &[], true), Some(FinalizerAction::Add));
    }

    #[test]
    fn other_finalizers_are_preserved() {
        let finalizers_of = |volume: PersistentVolume| volume.metadata.finalizers.unwrap();
        let both = volume(true, &["example.com/mine", FINALIZER]);
        assert_eq!(finalizers_of(apply_action(&both, FINALIZER, FinalizerAction::Remove)), ["example.com/mine"]);
        let foreign_only = volume(false, &["example.com/mine"]);
        assert_eq!(
            finalizers_of(apply_action(&foreign_only, FINALIZER, FinalizerAction::Add)),
            ["example.com/mine", FINALIZER]
        );
    }
}
