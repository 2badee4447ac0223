//! Classifies objects into those that an owner controls, should adopt, and should release.

use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use trireme_client::{Object, ObjectKey, Store, TypedResource};
use trireme_machinery::labels::Selector;

/// The reference to an object's controller.
pub(crate) fn controller_of(meta: &ObjectMeta) -> Option<&OwnerReference> {
    meta.owner_references.as_ref()?.iter().find(|r| r.controller == Some(true))
}

/// Whether the owner with this UID controls the object.
pub(crate) fn is_controlled_by(meta: &ObjectMeta, uid: &str) -> bool {
    controller_of(meta).is_some_and(|r| r.uid == uid)
}

/// The key of an object's controller, if that is of this kind.
pub(crate) fn controller_key<O: TypedResource>(object: &impl Object) -> Option<ObjectKey> {
    let (reference, kind) = (controller_of(object.meta())?, O::resource());
    let group = reference.api_version.rsplit_once('/').map_or("", |(group, _)| group);
    let is_match = reference.kind == kind.kind && group == kind.group;
    is_match.then(|| ObjectKey::new(object.key().namespace, reference.name.clone()))
}

/// The keys that an object's change affects: its controller's, or for an orphan those of the owners that select it.
pub(crate) fn affected_keys<O: TypedResource>(
    object: &impl Object,
    owners: &Store<O>,
    selector: impl Fn(&O) -> Selector,
) -> Vec<ObjectKey> {
    if controller_of(object.meta()).is_some() {
        return controller_key::<O>(object).into_iter().collect();
    }
    let selects = |owner: &Arc<O>| selector(owner).matches(&object.meta().labels);
    owners.in_namespace(&object.key().namespace).iter().filter(|o| selects(o)).map(|o| o.key()).collect()
}

/// A controller reference to this owner.
pub(crate) fn reference_to<K: TypedResource>(owner: &K) -> OwnerReference {
    let resource = K::resource();
    OwnerReference {
        api_version: resource.api_version(),
        kind: resource.kind,
        name: owner.meta().name.clone().unwrap_or_default(),
        uid: owner.uid().to_owned(),
        controller: Some(true),
        block_owner_deletion: Some(true),
    }
}

/// Objects, classified by their relation to an owner.
#[derive(Debug)]
pub(crate) struct Classified<K> {
    /// The matching objects that it controls.
    pub(crate) owned: Vec<Arc<K>>,
    /// The matching orphans.
    pub(crate) adopt: Vec<Arc<K>>,
    /// The objects that it controls and that no longer match.
    pub(crate) release: Vec<Arc<K>>,
}

/// Classifies the objects of the owner's namespace.
pub(crate) fn classify<K: Object>(
    owner: &impl Object,
    selector: &Selector,
    objects: impl IntoIterator<Item = Arc<K>>,
) -> Classified<K> {
    let mut classified = Classified { owned: Vec::new(), adopt: Vec::new(), release: Vec::new() };
    for object in objects {
        let matches = selector.matches(&object.meta().labels);
        match controller_of(object.meta()) {
            Some(reference) if reference.uid != owner.uid() => {}
            Some(_) if matches => classified.owned.push(object),
            Some(_) if owner.is_deleting() => {}
            Some(_) => classified.release.push(object),
            None if matches && !owner.is_deleting() && !object.is_deleting() => classified.adopt.push(object),
            None => {}
        }
    }
    classified
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::selector;
    use k8s_openapi::api::apps::v1::ReplicaSet;
    use k8s_openapi::api::core::v1::Pod;
    use serde_json::json;

    fn pod(name: &str, app: &str, owner: Option<&str>) -> Arc<Pod> {
        let owners = owner.map(
            |uid| json!([{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "x", "uid": uid, "controller": true}]),
        );
        Arc::new(
            serde_json::from_value(
                json!({"metadata": {"name": name, "labels": {"app": app}, "ownerReferences": owners}}),
            )
            .unwrap(),
        )
    }

    fn names(pods: &[Arc<Pod>]) -> Vec<&str> {
        pods.iter().map(|p| p.metadata.name.as_deref().unwrap()).collect()
    }

    #[test]
    fn a_change_enqueues_the_controller_or_potential_adopters() {
        let set = |name: &str, app: &str| -> ReplicaSet {
            let spec = json!({"selector": {"matchLabels": {"app": app}}});
            serde_json::from_value(json!({"metadata": {"name": name, "namespace": "d"}, "spec": spec})).unwrap()
        };
        let sets = Store::of(Vec::new(), [set("one", "web"), set("other", "db"), set("two", "web")]);
        let affected_keys = |owner: Option<(&str, &str)>| -> Vec<String> {
            let owners = owner.map(|(version, kind)| {
                json!([{"apiVersion": version, "kind": kind, "name": "x", "uid": "u", "controller": true}])
            });
            let meta = json!({"name": "p", "namespace": "d", "labels": {"app": "web"}, "ownerReferences": owners});
            let pod: Pod = serde_json::from_value(json!({"metadata": meta})).unwrap();
            super::affected_keys(&pod, &sets, |set| selector::from_typed(&set.spec.selector))
                .iter()
                .map(ToString::to_string)
                .collect()
        };
        assert_eq!(affected_keys(Some(("apps/v1", "ReplicaSet"))), ["d/x"]);
        assert_eq!(affected_keys(None), ["d/one", "d/two"]);
        for foreign in [("example.com/v1", "ReplicaSet"), ("v1", "ReplicaSet"), ("apps/v1", "StatefulSet")] {
            assert!(affected_keys(Some(foreign)).is_empty(), "{foreign:?}");
        }
    }

    #[test]
    fn pods_are_kept_adopted_and_released() {
        let owner: ReplicaSet = serde_json::from_value(json!({"metadata": {"name": "rs", "uid": "u"}})).unwrap();
        let selector = Selector::parse("app=web").unwrap();
        let pods = [
            pod("mine", "web", Some("u")),
            pod("orphan", "web", None),
            pod("strayed", "other", Some("u")),
            pod("foreign", "web", Some("v")),
            pod("unrelated", "other", None),
        ];
        let classified = classify(&owner, &selector, pods.clone());
        assert_eq!(names(&classified.owned), ["mine"]);
        assert_eq!(names(&classified.adopt), ["orphan"]);
        assert_eq!(names(&classified.release), ["strayed"]);

        let mut terminating = owner.clone();
        terminating.metadata.deletion_timestamp =
            Some(k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(jiff::Timestamp::UNIX_EPOCH));
        let classified = classify(&terminating, &selector, pods);
        assert_eq!((classified.owned.len(), classified.adopt.len(), classified.release.len()), (1, 0, 0));
    }
}
