//! Services grouped with their EndpointSlices, and which of the groups have changed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use parking_lot::Mutex;
use trireme_client::{Change, Object as _, ObjectKey};

use crate::model::SERVICE_NAME_LABEL;

/// A Service's namespace and name.
pub(crate) type ServiceName = Arc<(String, String)>;

/// The objects that determine one Service's rules.
#[derive(Clone, Debug, Default)]
pub(crate) struct ServiceObjects {
    pub(crate) service: Option<Arc<Service>>,
    /// Sorted by name.
    pub(crate) slices: Vec<Arc<EndpointSlice>>,
}

/// Follows the informers' events. Like their stores, it outlives a restart of the sync actor. Clones share it.
///
/// The stores cannot be used instead: they are ahead of the events, and events may be merged, so an object that was
/// read from a store might never be reported as deleted.
#[derive(Clone, Debug, Default)]
pub(crate) struct Catalog(Arc<Mutex<Groups>>);

#[derive(Debug, Default)]
struct Groups {
    by_name: BTreeMap<ServiceName, ServiceObjects>,
    changed: BTreeSet<ServiceName>,
    /// The Service of each slice. A deletion has the slice's last state, whose label may differ.
    owners: BTreeMap<ObjectKey, String>,
}

impl Catalog {
    pub(crate) fn from_objects(services: Vec<Arc<Service>>, slices: Vec<Arc<EndpointSlice>>) -> Self {
        let catalog = Self::default();
        services.into_iter().for_each(|service| catalog.record_service(Change::Added(service)));
        slices.into_iter().for_each(|slice| catalog.record_slice(Change::Added(slice)));
        catalog
    }

    pub(crate) fn record_service(&self, change: Change<Service>) {
        let service = change.object();
        let current = (!matches!(change, Change::Deleted(_))).then(|| service.clone());
        self.0.lock().edit(&service.metadata, service.metadata.name.as_ref(), |group| group.service = current);
    }

    pub(crate) fn record_slice(&self, change: Change<EndpointSlice>) {
        let slice = change.object();
        let (key, name) = (slice.key(), &slice.metadata.name);
        let mut groups = self.0.lock();
        let previous_owner = groups.owners.remove(&key);
        groups.edit(&slice.metadata, previous_owner.as_ref(), |group| {
            group.slices.retain(|other| other.metadata.name != *name);
        });
        let owner = slice.metadata.labels.as_ref().and_then(|labels| labels.get(SERVICE_NAME_LABEL));
        let Some(owner) = owner.filter(|_| !matches!(change, Change::Deleted(_))) else { return };
        groups.owners.insert(key, owner.clone());
        groups.edit(&slice.metadata, Some(owner), |group| {
            let at = group.slices.partition_point(|other| other.metadata.name < *name);
            group.slices.insert(at, slice.clone());
        });
    }

    /// The groups that have changed since the last call. A deleted group is empty.
    pub(crate) fn take_changed(&self) -> BTreeMap<ServiceName, ServiceObjects> {
        let mut groups = self.0.lock();
        let changed = std::mem::take(&mut groups.changed);
        changed.into_iter().map(|name| (name.clone(), groups.by_name.get(&name).cloned().unwrap_or_default())).collect()
    }

    pub(crate) fn all(&self) -> BTreeMap<ServiceName, ServiceObjects> {
        self.0.lock().by_name.clone()
    }
}

impl Groups {
    fn edit(&mut self, object: &ObjectMeta, service: Option<&String>, edit: impl FnOnce(&mut ServiceObjects)) {
        let Some(service) = service else { return };
        let name = Arc::new((object.namespace.clone().unwrap_or_default(), service.clone()));
        let group = self.by_name.entry(name.clone()).or_default();
        edit(group);
        if group.service.is_none() && group.slices.is_empty() {
            self.by_name.remove(&name);
        }
        self.changed.insert(name);
    }
}
