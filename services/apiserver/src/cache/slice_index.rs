//! Indexes EndpointSlices by Service, for webhook calls and proxied requests.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::RwLock;

use crate::types::Stored;

/// The label that names the Service.
const SERVICE_NAME_LABEL: &str = "kubernetes.io/service-name";

/// EndpointSlices by namespace and Service, each list ordered by key.
type ByService = HashMap<Box<str>, Vec<Arc<Stored>>>;

/// The index. The cache's writer updates it at each revision, before the objects are published.
#[derive(Debug, Default)]
pub(super) struct SliceIndex {
    by_service: RwLock<ByService>,
}

// === impl SliceIndex ===

impl SliceIndex {
    /// Returns a Service's EndpointSlices.
    pub(super) fn get(&self, namespace: &str, service: &str) -> Vec<Arc<Stored>> {
        self.by_service.read().get(service_key(namespace, service).as_str()).cloned().unwrap_or_default()
    }

    /// Replaces the contents with these slices.
    pub(super) fn reset(&self, slices: &[Arc<Stored>]) {
        let mut by_service = ByService::new();
        slices.iter().for_each(|slice| add(&mut by_service, slice));
        *self.by_service.write() = by_service;
    }

    /// Applies an update, insertion or removal.
    pub(super) fn apply_change(&self, old: Option<&Arc<Stored>>, new: Option<&Arc<Stored>>) {
        let mut by_service = self.by_service.write();
        if let Some(slice) = old {
            remove(&mut by_service, slice);
        }
        if let Some(slice) = new {
            add(&mut by_service, slice);
        }
    }
}

fn service_key(namespace: &str, service: &str) -> String {
    format!("{namespace}/{service}")
}

fn service_key_of(slice: &Stored) -> Option<String> {
    slice.label(SERVICE_NAME_LABEL).map(|service| service_key(&slice.namespace, service))
}

fn add(by_service: &mut ByService, slice: &Arc<Stored>) {
    let Some(service_key) = service_key_of(slice) else { return };
    let slices = by_service.entry(service_key.into()).or_default();
    let at = slices.partition_point(|other| other.key < slice.key);
    slices.insert(at, slice.clone());
}

fn remove(by_service: &mut ByService, slice: &Stored) {
    let Some(service_key) = service_key_of(slice) else { return };
    let Some(slices) = by_service.get_mut(service_key.as_str()) else { return };
    slices.retain(|other| other.key != slice.key);
    if slices.is_empty() {
        by_service.remove(service_key.as_str());
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use trireme_kinds::Registry;

    use super::*;
    use crate::cache::Unreadable;
    use crate::cache::resource::Resource;
    use crate::cache::testing::slot;
    use crate::storage::codec::Codec;

    /// A slice in namespace `a`.
    fn slice(name: &str, service: &str, revision: i64) -> Stored {
        let kind = Registry::builtin().by_resource("discovery.k8s.io", "v1", "endpointslices").unwrap();
        let object = json!({"metadata": {"name": name, "namespace": "a", "labels": {SERVICE_NAME_LABEL: service}}});
        Codec::new(kind).build(&key(name), &object, revision, None)
    }

    fn key(name: &str) -> String {
        format!("/registry/endpointslices/a/{name}")
    }

    #[test]
    fn index_follows_slice_changes() {
        let slices = Arc::new(SliceIndex::default());
        let slices_of = |service: &str| -> Vec<(String, i64)> {
            slices.get("a", service).iter().map(|slice| (slice.name.to_string(), slice.revision)).collect()
        };
        let expected = |slices: &[(&str, i64)]| -> Vec<(String, i64)> {
            slices.iter().map(|(name, revision)| ((*name).to_owned(), *revision)).collect()
        };
        let mut resource = Resource::new(slot());
        resource.set_slice_index(slices.clone());
        resource.reset(vec![Arc::new(slice("web-1", "web", 5))], Unreadable::new(), 5);
        resource.put(slice("web-0", "web", 6));
        resource.put(slice("other", "db", 7));
        assert_eq!(
            (slices_of("web"), slices_of("db")),
            (expected(&[("web-0", 6), ("web-1", 5)]), expected(&[("other", 7)]))
        );
        assert!(slices.get("b", "web").is_empty());
        resource.put(slice("web-1", "web", 8));
        resource.put(slice("other", "web", 9));
        assert_eq!(
            (slices_of("web"), slices_of("db")),
            (expected(&[("other", 9), ("web-0", 6), ("web-1", 8)]), expected(&[]))
        );
        resource.delete(&key("other"), 10, None);
        resource.mark_unreadable(&key("web-0"), "no key".to_owned(), 11);
        assert_eq!(slices_of("web"), expected(&[("web-1", 8)]));
        resource.insert_recovered(slice("web-0", "web", 11), 12);
        assert_eq!(slices_of("web"), expected(&[("web-0", 11), ("web-1", 8)]));
        resource.reset(Vec::new(), Unreadable::new(), 13);
        assert!(slices_of("web").is_empty());
    }
}
