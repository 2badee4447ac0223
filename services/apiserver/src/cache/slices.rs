//! Indexes EndpointSlices by Service, for webhook calls and proxied requests.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::RwLock;

use crate::contract::Stored;

/// The label that names the Service.
const SERVICE: &str = "kubernetes.io/service-name";

/// EndpointSlices by namespace and Service, each list ordered by key.
type Known = HashMap<Box<str>, Vec<Arc<Stored>>>;

/// The index. The cache's actor updates it with the objects at each revision, so before they are published.
#[derive(Debug, Default)]
pub(super) struct Slices {
    known: RwLock<Known>,
}

// === impl Slices ===

impl Slices {
    /// Returns a Service's EndpointSlices.
    pub(super) fn of(&self, namespace: &str, service: &str) -> Vec<Arc<Stored>> {
        self.known.read().get(service_key(namespace, service).as_str()).cloned().unwrap_or_default()
    }

    /// Replaces the contents with these slices.
    pub(super) fn reset(&self, slices: &[Arc<Stored>]) {
        let mut known = Known::new();
        slices.iter().for_each(|slice| add(&mut known, slice));
        *self.known.write() = known;
    }

    /// Applies an update, insertion or removal.
    pub(super) fn change(&self, before: Option<&Arc<Stored>>, now: Option<&Arc<Stored>>) {
        let mut known = self.known.write();
        if let Some(slice) = before {
            take(&mut known, slice);
        }
        if let Some(slice) = now {
            add(&mut known, slice);
        }
    }
}

fn service_key(namespace: &str, service: &str) -> String {
    format!("{namespace}/{service}")
}

fn service_key_of(slice: &Stored) -> Option<String> {
    slice.label(SERVICE).map(|service| service_key(&slice.namespace, service))
}

fn add(known: &mut Known, slice: &Arc<Stored>) {
    let Some(service_key) = service_key_of(slice) else { return };
    let slices = known.entry(service_key.into()).or_default();
    let at = slices.partition_point(|other| other.key < slice.key);
    slices.insert(at, slice.clone());
}

fn take(known: &mut Known, slice: &Stored) {
    let Some(service_key) = service_key_of(slice) else { return };
    let Some(slices) = known.get_mut(service_key.as_str()) else { return };
    slices.retain(|other| other.key != slice.key);
    if slices.is_empty() {
        known.remove(service_key.as_str());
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
        let object = json!({"metadata": {"name": name, "namespace": "a", "labels": {SERVICE: service}}});
        Codec::new(kind).make(&key(name), &object, revision, None)
    }

    fn key(name: &str) -> String {
        format!("/registry/endpointslices/a/{name}")
    }

    #[test]
    fn index_follows_slice_changes() {
        let slices = Arc::new(Slices::default());
        let of = |service: &str| -> Vec<(String, i64)> {
            slices.of("a", service).iter().map(|slice| (slice.name.to_string(), slice.revision)).collect()
        };
        let named = |slices: &[(&str, i64)]| -> Vec<(String, i64)> {
            slices.iter().map(|(name, revision)| ((*name).to_owned(), *revision)).collect()
        };
        let mut resource = Resource::new(slot());
        resource.index(slices.clone());
        resource.reset(vec![Arc::new(slice("web-1", "web", 5))], Unreadable::new(), 5);
        resource.put(slice("web-0", "web", 6));
        resource.put(slice("other", "db", 7));
        assert_eq!((of("web"), of("db")), (named(&[("web-0", 6), ("web-1", 5)]), named(&[("other", 7)])));
        assert!(slices.of("b", "web").is_empty());
        resource.put(slice("web-1", "web", 8));
        resource.put(slice("other", "web", 9));
        assert_eq!((of("web"), of("db")), (named(&[("other", 9), ("web-0", 6), ("web-1", 8)]), named(&[])));
        resource.delete(&key("other"), 10, None);
        resource.mark_unreadable(&key("web-0"), "no key".to_owned(), 11);
        assert_eq!(of("web"), named(&[("web-1", 8)]));
        resource.find(slice("web-0", "web", 11), 12);
        assert_eq!(of("web"), named(&[("web-0", 11), ("web-1", 8)]));
        resource.reset(Vec::new(), Unreadable::new(), 13);
        assert!(of("web").is_empty());
    }
}
