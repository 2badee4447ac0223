//! The ownership graph: a metadata informer for each resource, indexed by owner.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use trireme_client::{ApiResource, Change, Informer, Interner, ObjectKey, ServedResource};

use super::vertex::Vertex;
use crate::cluster::Cluster;

const OWNER: &str = "owner";
/// Resources that have no owners or dependents, and change constantly.
const IGNORED: [&str; 2] = ["events", "events.events.k8s.io"];

/// The served resources, and an informer for each.
#[derive(Clone)]
pub(super) struct Graph {
    informers: Arc<BTreeMap<String, Informer<Vertex>>>,
    /// (group, kind) → resource
    kinds: Arc<HashMap<(String, String), ApiResource>>,
}

/// An object anywhere in the graph.
#[derive(Debug, Clone)]
pub(super) struct GraphObject {
    pub(super) resource: ApiResource,
    pub(super) object: Arc<Vertex>,
}

/// An object's queue key, whose name includes its resource.
pub(super) fn key_of(resource: &ApiResource, object: &ObjectKey) -> ObjectKey {
    ObjectKey::new(object.namespace.clone(), format!("{}/{}", resource.group_resource(), object.name))
}

/// The resources that the collector watches, sorted.
pub(super) fn watched_resources(served: &[ServedResource]) -> BTreeMap<String, ApiResource> {
    let is_watched = |s: &&ServedResource| {
        s.supports(&["list", "watch", "delete"]) && !IGNORED.contains(&s.resource.group_resource().as_str())
    };
    served.iter().filter(is_watched).map(|s| (s.resource.group_resource(), s.resource.clone())).collect()
}

impl Graph {
    /// A graph of these resources, which reuses the previous graph's informers.
    pub(super) fn new(cluster: &Cluster, served: &[ServedResource], previous: Option<&Graph>) -> Self {
        let mut informers = BTreeMap::new();
        for (name, resource) in watched_resources(served) {
            let existing = previous.and_then(|g| g.informers.get(&name));
            let informer = existing.filter(|i| *i.resource() == resource).cloned().unwrap_or_else(|| {
                let uids = |object: &Vertex| object.owners.iter().map(|owner| owner.uid.clone()).collect();
                // Other kinds have few siblings.
                let interner = (name == "pods").then(Interner::default);
                let intern = move |object: &mut Vertex| {
                    if let (Some(interner), Some(owner)) = (&interner, object.owners.first()) {
                        object.owners = interner.share(&owner.uid, object.owners.clone());
                    }
                };
                cluster.metadata(&resource, |informer| informer.transform(intern).index(OWNER, uids))
            });
            informers.insert(name, informer);
        }
        let kinds = served.iter().map(|s| ((s.resource.group.clone(), s.resource.kind.clone()), s.resource.clone()));
        Self { informers: Arc::new(informers), kinds: Arc::new(kinds.collect()) }
    }

    pub(super) fn informers(&self) -> impl Iterator<Item = &Informer<Vertex>> {
        self.informers.values()
    }

    /// The object of a key in the queue.
    pub(super) fn get(&self, key: &ObjectKey) -> Option<GraphObject> {
        let (resource, name) = key.name.split_once('/')?;
        let informer = self.informers.get(resource)?;
        let object = informer.store().find(&key.namespace, name)?;
        Some(GraphObject { resource: informer.resource().clone(), object })
    }

    /// The resource of a reference, or `None` if it is not served.
    pub(super) fn resource_of(&self, reference: &OwnerReference) -> Option<&ApiResource> {
        let group = reference.api_version.rsplit_once('/').map_or("", |(group, _)| group);
        self.kinds.get(&(group.to_owned(), reference.kind.clone()))
    }

    /// The cached owner, if its UID matches.
    pub(super) fn cached_owner(&self, reference: &OwnerReference, namespace: &str) -> Option<Arc<Vertex>> {
        let resource = self.resource_of(reference)?;
        let namespace = if resource.namespaced { namespace } else { "" };
        let store = self.informers.get(&resource.group_resource())?.store();
        store.find(namespace, &reference.name).filter(|o| *o.uid == *reference.uid)
    }

    /// All dependents of this owner.
    pub(super) fn dependents(&self, uid: &str) -> Vec<GraphObject> {
        let dependents_in = |informer: &Informer<Vertex>| {
            let found = informer.store().by_index(OWNER, uid).into_iter();
            found.map(|object| GraphObject { resource: informer.resource().clone(), object }).collect::<Vec<_>>()
        };
        self.informers.values().flat_map(dependents_in).collect()
    }

    /// The keys that an object's change affects.
    pub(super) fn affected_keys(&self, resource: &ApiResource, change: &Change<Vertex>) -> Vec<ObjectKey> {
        let object = change.object();
        let object_key = || key_of(resource, &object.key);
        match change {
            Change::Deleted(object) => {
                // Its dependents may have no owner left, and its owners may have been waiting for it.
                let dependents = self.dependents(&object.uid).into_iter().map(|d| key_of(&d.resource, &d.object.key));
                dependents.chain(self.owner_keys(object)).collect()
            }
            Change::Updated { old, new } => {
                let mut keys = Vec::new();
                let deletion_state = |o: &Vertex| (o.deleting, o.foreground, o.orphan);
                if (old.owners != new.owners || deletion_state(old) != deletion_state(new)) && self.needs_reconcile(new)
                {
                    keys.push(object_key());
                }
                // A waiting owner is checked again when a dependent drops the reference or starts terminating.
                if old.owners != new.owners || old.deleting != new.deleting {
                    keys.extend(self.owner_keys(old));
                }
                // When the owner starts a foreground deletion, its dependents must be deleted.
                if !old.is_deleting_dependents() && new.is_deleting_dependents() {
                    let dependents = self.dependents(&new.uid);
                    keys.extend(dependents.into_iter().map(|d| key_of(&d.resource, &d.object.key)));
                }
                keys
            }
            Change::Added(object) if self.needs_reconcile(object) => vec![object_key()],
            Change::Added(_) => Vec::new(),
        }
    }

    /// Whether the object is waiting for the collector, or has an owner that must be checked. Most owners are cached
    /// and alive, and enqueue their dependents when they are deleted.
    fn needs_reconcile(&self, object: &Vertex) -> bool {
        if object.deleting {
            return object.foreground || object.orphan;
        }
        let is_alive = |owner: &OwnerReference| {
            self.cached_owner(owner, &object.key.namespace).is_some_and(|owner| !owner.is_deleting_dependents())
        };
        !object.owners.iter().all(is_alive)
    }

    /// Whether the referenced object exists in a namespace that the reference cannot reach.
    pub(super) fn is_in_other_namespace(&self, reference: &OwnerReference) -> bool {
        let informer = self.resource_of(reference).and_then(|r| self.informers.get(&r.group_resource()));
        informer.is_some_and(|i| i.store().list().iter().any(|o| *o.uid == *reference.uid))
    }

    fn owner_keys(&self, object: &Vertex) -> Vec<ObjectKey> {
        object
            .owners
            .iter()
            .filter_map(|reference| {
                let resource = self.resource_of(reference)?;
                let namespace = if resource.namespaced { &*object.key.namespace } else { "" };
                Some(key_of(resource, &ObjectKey::new(namespace, reference.name.clone())))
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use trireme_client::Discovery;

    use super::*;
    use crate::common::discovery::merge_with_cached;

    fn served(group: &str, version: &str, plural: &str) -> ServedResource {
        let resource = ApiResource {
            group: group.to_owned(),
            version: version.to_owned(),
            kind: plural.to_owned(),
            plural: plural.to_owned(),
            namespaced: true,
        };
        ServedResource { resource, verbs: ["list", "watch", "delete"].map(str::to_owned).into() }
    }

    #[test]
    fn failed_group_keeps_its_resources_and_does_not_hide_others() {
        let (pods, unavailable) = (served("", "v1", "pods"), served("dead.io", "v1", "things"));
        let failed = vec![("dead.io/v1".to_owned(), "503".to_owned())];
        let names = |resources: &[ServedResource]| {
            watched_resources(resources).into_values().map(|r| r.api_version()).collect::<Vec<_>>()
        };
        let discovered = |resources: &[&ServedResource]| Discovery {
            resources: resources.iter().map(|s| (*s).clone()).collect(),
            failed: failed.clone(),
        };
        let previous = [unavailable.clone(), pods.clone()];
        let unchanged = merge_with_cached(discovered(&[&pods]), &previous);
        assert_eq!(watched_resources(&unchanged), watched_resources(&previous), "nothing new");
        let added = served("new.io", "v1", "widgets");
        let extended =
            merge_with_cached(discovered(&[&pods, &added, &served("dead.io", "v1beta1", "things")]), &previous);
        assert_eq!(names(&extended), ["v1", "dead.io/v1", "new.io/v1"]);
        let removed = merge_with_cached(Discovery { resources: vec![pods], failed: Vec::new() }, &previous);
        assert_eq!(names(&removed), ["v1"]);
    }
}
