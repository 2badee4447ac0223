//! Test objects that need no store or cache.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::RwLock;
use serde_json::Value;
use trireme_kinds::{Kind, Registry};
use trireme_machinery::meta;

use crate::storage::codec::Codec;
use crate::types::{Reader, Stored};

/// A reader over objects supplied by tests.
#[derive(Default)]
pub(crate) struct Objects {
    objects: RwLock<BTreeMap<(String, String, String), Arc<Stored>>>,
    snapshot_id: AtomicU64,
}

impl Objects {
    /// Creates a reader of these objects, each of which must have an `apiVersion` and a `kind`.
    pub(crate) fn new(objects: impl IntoIterator<Item = Value>) -> Arc<Self> {
        let reader = Arc::new(Self::default());
        objects.into_iter().for_each(|object| reader.put(object));
        reader
    }

    /// Adds or replaces an object.
    pub(crate) fn put(&self, object: Value) {
        let gvk = meta::gvk(&object);
        let kind = Registry::builtin().by_kind(&gvk.group, &gvk.version, &gvk.kind).unwrap();
        let (namespace, name) = (meta::namespace(&object).to_owned(), meta::name(&object).to_owned());
        let mut objects = self.objects.write();
        let revision = i64::try_from(objects.len()).unwrap() + 1;
        let key = format!("/registry/{}/{namespace}/{name}", kind.storage);
        let stored = Codec::new(kind.clone()).build(&key, &object, revision, None);
        objects.insert((kind.plural.clone(), namespace, name), Arc::new(stored));
        self.snapshot_id.fetch_add(1, Ordering::Relaxed);
    }
}

impl Reader for Objects {
    fn get(&self, kind: &Kind, namespace: &str, name: &str) -> Option<Arc<Stored>> {
        self.objects.read().get(&(kind.plural.clone(), namespace.to_owned(), name.to_owned())).cloned()
    }

    fn list(&self, kind: &Kind, namespace: Option<&str>) -> Vec<Arc<Stored>> {
        let objects = self.objects.read();
        let matching =
            objects.iter().filter(|((plural, ns, _), _)| *plural == kind.plural && namespace.is_none_or(|n| n == ns));
        matching.map(|(_, stored)| stored.clone()).collect()
    }

    fn list_on_node(&self, kind: &Kind, namespace: Option<&str>, node: &str) -> Vec<Arc<Stored>> {
        self.list(kind, namespace).into_iter().filter(|stored| stored.field("spec.nodeName") == node).collect()
    }

    fn endpoint_slices(&self, namespace: &str, service: &str) -> Vec<Arc<Stored>> {
        let kind = Registry::builtin().by_resource("discovery.k8s.io", "v1", "endpointslices").unwrap();
        let mut slices = self.list(&kind, Some(namespace));
        slices.retain(|slice| slice.label("kubernetes.io/service-name") == Some(service));
        slices
    }

    fn snapshot_id(&self, _kind: &Kind) -> u64 {
        self.snapshot_id.load(Ordering::Relaxed)
    }

    fn has_synced(&self) -> bool {
        true
    }

    fn kinds(&self) -> Arc<Registry> {
        Arc::new(Registry::builtin().clone())
    }
}
