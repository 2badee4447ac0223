//! All kinds that are served.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

use trireme_machinery::gvk::split_api_version;
use trireme_machinery::schema::{Schema, TypeId};

use crate::definition::type_name;
use crate::{Kind, builtin};

/// A set of kinds, indexed by resource and by kind. Kinds from CustomResourceDefinitions are added to a copy.
#[derive(Debug, Clone, Default)]
pub struct Registry {
    kinds: Vec<Arc<Kind>>,
    /// By the plural name alone, so that the several lookups of each request build no key.
    by_plural: HashMap<String, Vec<Arc<Kind>>>,
    by_kind: HashMap<(String, String, String), Arc<Kind>>,
    /// By storage prefix. Kinds that share one are versions of the same objects.
    by_storage: HashMap<String, Vec<Arc<Kind>>>,
    schema: Arc<Schema>,
}

static BUILTIN: LazyLock<Registry> = LazyLock::new(builtin::registry);

impl Registry {
    /// The built-in Kubernetes kinds.
    pub fn builtin() -> &'static Registry {
        &BUILTIN
    }

    /// An empty registry over a schema.
    pub fn new(schema: Arc<Schema>) -> Self {
        Self { schema, ..Self::default() }
    }

    /// Adds a kind, replacing any with the same resource.
    pub fn insert(&mut self, kind: Arc<Kind>) {
        self.remove(&kind.group, &kind.version, &kind.plural);
        self.by_plural.entry(kind.plural.clone()).or_default().push(kind.clone());
        self.by_kind.insert((kind.group.clone(), kind.version.clone(), kind.kind.clone()), kind.clone());
        if !kind.storage.is_empty() {
            self.by_storage.entry(kind.storage.clone()).or_default().push(kind.clone());
        }
        self.kinds.push(kind);
    }

    /// Removes a kind.
    pub fn remove(&mut self, group: &str, version: &str, resource: &str) -> Option<Arc<Kind>> {
        let kind = self.by_resource(group, version, resource)?;
        self.by_plural.get_mut(resource)?.retain(|k| !Arc::ptr_eq(k, &kind));
        self.by_kind.remove(&(group.to_owned(), version.to_owned(), kind.kind.clone()));
        self.kinds.retain(|k| !Arc::ptr_eq(k, &kind));
        if let Some(versions) = self.by_storage.get_mut(&kind.storage) {
            versions.retain(|k| !Arc::ptr_eq(k, &kind));
        }
        Some(kind)
    }

    /// The kind of a resource.
    pub fn by_resource(&self, group: &str, version: &str, resource: &str) -> Option<Arc<Kind>> {
        self.by_plural.get(resource)?.iter().find(|kind| kind.group == group && kind.version == version).cloned()
    }

    /// The kind of that name.
    pub fn by_kind(&self, group: &str, version: &str, kind: &str) -> Option<Arc<Kind>> {
        self.by_kind.get(&(group.to_owned(), version.to_owned(), kind.to_owned())).cloned()
    }

    /// The other versions and groups under which the objects of a kind are served, in the order of registration.
    pub fn equivalents<'a>(&'a self, kind: &'a Kind) -> impl Iterator<Item = &'a Arc<Kind>> {
        let versions = self.by_storage.get(&kind.storage).into_iter().flatten();
        versions.filter(move |other| {
            other.version != kind.version || other.group != kind.group || other.plural != kind.plural
        })
    }

    /// The type for an apiVersion and kind: that of a resource, of a body that belongs to no resource, or one common to
    /// all versions (`Status`, `DeleteOptions`).
    pub fn type_of(&self, api_version: &str, kind: &str) -> Option<TypeId> {
        let (group, version) = split_api_version(api_version);
        let find = |group: &str, version: &str| self.schema.find(&type_name(group, version, kind));
        find(group, version).or_else(|| find("meta.k8s.io", "v1"))
    }

    /// All kinds, in the order of registration (group by group).
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Kind>> {
        self.kinds.iter()
    }

    /// Whether some kind has that group.
    pub fn has_group(&self, group: &str) -> bool {
        self.kinds.iter().any(|k| k.group == group)
    }

    /// The types of the built-in kinds and of everything that they reference.
    pub fn schema(&self) -> &Arc<Schema> {
        &self.schema
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Kubernetes serves Events in two groups.
    #[test]
    fn equivalent_kinds_share_storage() {
        let mut registry = Registry::builtin().clone();
        let equivalents = |registry: &Registry, group: &str, resource: &str| -> Vec<String> {
            let kind = registry.by_resource(group, "v1", resource).unwrap();
            registry.equivalents(&kind).map(|other| other.api_version()).collect()
        };
        assert_eq!(equivalents(&registry, "", "events"), ["events.k8s.io/v1"]);
        assert_eq!(equivalents(&registry, "events.k8s.io", "events"), ["v1"]);
        assert!(equivalents(&registry, "", "pods").is_empty());
        assert!(
            equivalents(&registry, "authentication.k8s.io", "tokenreviews").is_empty(),
            "a kind that is not stored has no equivalents"
        );
        let events = registry.remove("events.k8s.io", "v1", "events").unwrap();
        assert!(equivalents(&registry, "", "events").is_empty());
        registry.insert(events);
        assert_eq!(equivalents(&registry, "", "events"), ["events.k8s.io/v1"]);
    }
}
