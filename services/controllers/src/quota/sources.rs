//! The informers of the counted objects. Only resources that a quota in this worker's shards names are watched. Existing
//! informers are shared, and for a plain count only the object's existence is cached.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{
    ConfigMap, PersistentVolumeClaim, ReplicationController, ResourceQuota, Secret, Service,
};
use k8s_openapi::api::resource::v1::{DeviceClass, ResourceClaim};
use serde::Serialize;
use serde_json::Value;
use trireme_client::{ApiResource, Change, Client, Controller, Discovered, Informer, Kept, Served, Store};
use trireme_kinds::quota::{self, Evaluator, Surroundings};
use trireme_machinery::gvk::GroupResource;
use trireme_machinery::resources::Resources;

use super::cached::{Bare, CachedQuota};
use crate::cluster::Cluster;
use crate::common::{pods, served};
use crate::slim::Pod;

/// The discovery interval for the resources that quotas name.
const DISCOVERY: Duration = Duration::from_secs(30);

/// The objects of a resource.
pub(super) trait Source: Send + Sync {
    fn resource(&self) -> &ApiResource;
    fn evaluator(&self) -> &Evaluator;
    /// Makes the controller queue the quotas that count an object when that is added or deleted, or its usage changes.
    fn wake(&self, controller: Controller, quotas: &Store<CachedQuota>) -> Controller;
    /// The usage of a namespace's objects, or `None` until they have synced.
    fn used(&self, quota: &Value, namespace: &str, environment: &dyn Surroundings) -> Option<Resources>;
}

struct Followed<K> {
    evaluator: Evaluator,
    informer: Informer<K>,
    /// Converts an object for the evaluator.
    show: fn(&K) -> Value,
    /// Whether a change may affect its usage.
    matters: fn(&K, &K) -> bool,
}

impl<K: Kept> Source for Followed<K> {
    fn resource(&self) -> &ApiResource {
        self.informer.resource()
    }

    fn evaluator(&self) -> &Evaluator {
        &self.evaluator
    }

    fn wake(&self, controller: Controller, quotas: &Store<CachedQuota>) -> Controller {
        let (evaluator, matters, quotas) = (self.evaluator.clone(), self.matters, quotas.clone());
        controller.depends_on(&self.informer, move |change| {
            if let Change::Updated { old, new } = change
                && !matters(old, new)
            {
                return Vec::new();
            }
            let quotas = quotas.in_namespace(change.object().identity().namespace);
            let counts = |quota: &&Arc<CachedQuota>| quota.limits().any(|limit| evaluator.looks_at(limit));
            quotas.iter().filter(counts).map(|quota| quota.key()).collect()
        })
    }

    fn used(&self, quota: &Value, namespace: &str, environment: &dyn Surroundings) -> Option<Resources> {
        let objects = self.informer.looks_at(namespace).then(|| self.informer.store().in_namespace(namespace))?;
        Some(self.evaluator.used(quota, objects.iter().map(|object| (self.show)(object)), environment))
    }
}

/// The informers of the resources that quotas count.
#[derive(Clone, Default)]
pub(super) struct Sources {
    /// The resources that quotas have named. They are never removed, since another quota will probably name them.
    wanted: BTreeSet<GroupResource>,
    /// The discovery result at that time.
    served: Arc<[Served]>,
    followed: BTreeMap<GroupResource, Arc<dyn Source>>,
    /// Set if ResourceClaims are counted.
    pub(super) devices: Option<Devices>,
}

/// The informers that device usage depends on.
#[derive(Clone)]
pub(super) struct Devices {
    pub(super) classes: Informer<DeviceClass>,
    pub(super) pods: Informer<Pod>,
}

// === impl Sources ===

impl Sources {
    /// The sources for the resources that quotas name now.
    pub(super) async fn renewed(&self, cluster: &Cluster, quotas: &Informer<CachedQuota>) -> Self {
        let mut wanted = self.wanted.clone();
        wanted.extend(quotas.store().list().iter().flat_map(|quota| named(quota)));
        let found = if wanted.iter().all(|resource| built_in(resource).is_some()) {
            Discovered::default()
        } else {
            served::first(&cluster.client, "quota controller").await
        };
        let served = served::with_known(found, &self.served);
        let source = |name: &GroupResource| {
            let resource = find(name, &served)?;
            let known = self.followed.get(name).filter(|source| *source.resource() == resource).cloned();
            Some((name.clone(), known.or_else(|| follow(cluster, quotas, name, &resource))?))
        };
        let followed: BTreeMap<_, _> = wanted.iter().filter_map(source).collect();
        let devices = followed
            .contains_key(&devices())
            .then(|| Devices { classes: cluster.device_classes(), pods: cluster.pods() });
        Self { wanted, served: served.into(), followed, devices }
    }

    /// All sources.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Arc<dyn Source>> {
        self.followed.values()
    }

    /// Whether every resource that the quota names has been looked up.
    pub(super) fn know(&self, quota: &CachedQuota) -> bool {
        named(quota).all(|resource| self.wanted.contains(&resource))
    }

    /// Waits until a quota names a new resource, or discovery changes for a named one.
    pub(super) async fn outgrown(&self, client: &Client, quotas: &Informer<CachedQuota>) {
        let named = async {
            let mut changes = quotas.subscribe();
            while let Some(event) = changes.recv().await {
                if !self.know(event.change.object()) {
                    return;
                }
            }
            std::future::pending().await
        };
        let served = async {
            if self.wanted.iter().all(|resource| built_in(resource).is_some()) {
                return std::future::pending().await;
            }
            loop {
                tokio::time::sleep(DISCOVERY).await;
                let Ok(found) = client.discover().await else { continue };
                let now = served::with_known(found, &self.served);
                if self.wanted.iter().any(|resource| find(resource, &now) != find(resource, &self.served)) {
                    return;
                }
            }
        };
        tokio::select! {
            () = named => {}
            () = served => {}
        }
    }
}

/// The resources that a quota counts.
fn named(quota: &CachedQuota) -> impl Iterator<Item = GroupResource> + '_ {
    quota.limits().flat_map(|limit| quota::counted(limit))
}

fn devices() -> GroupResource {
    GroupResource::new("resource.k8s.io", "resourceclaims")
}

/// Resources that every server has.
fn built_in(name: &GroupResource) -> Option<ApiResource> {
    let known = [
        ApiResource::of::<ConfigMap>(),
        ApiResource::of::<PersistentVolumeClaim>(),
        ApiResource::of::<Pod>(),
        ApiResource::of::<ReplicationController>(),
        ApiResource::of::<ResourceQuota>(),
        ApiResource::of::<Secret>(),
        ApiResource::of::<Service>(),
    ];
    known.into_iter().find(|resource| resource.group == name.group && resource.plural == name.resource)
}

/// The resource of this name, if it is namespaced and can be watched.
fn find(name: &GroupResource, served: &[Served]) -> Option<ApiResource> {
    let is_match = |served: &&Served| {
        let resource = &served.resource;
        resource.group == name.group
            && resource.plural == name.resource
            && resource.namespaced
            && served.takes(&["create", "list", "watch", "delete"])
    };
    built_in(name).or_else(|| Some(served.iter().find(is_match)?.resource.clone()))
}

fn follow(
    cluster: &Cluster,
    quotas: &Informer<CachedQuota>,
    name: &GroupResource,
    resource: &ApiResource,
) -> Option<Arc<dyn Source>> {
    let evaluator = Evaluator::of(name)?;
    let source: Arc<dyn Source> = match (&*name.group, &*name.resource) {
        ("", "pods") => Arc::new(Followed { evaluator, informer: cluster.pods(), show, matters: pod_matters }),
        ("", "services") => {
            let informer = cluster.services();
            Arc::new(Followed { evaluator, informer, show, matters: |old, new| old.spec != new.spec })
        }
        ("", "persistentvolumeclaims") => {
            let informer = cluster.claims();
            let matters = |old: &PersistentVolumeClaim, new: &PersistentVolumeClaim| {
                old.spec != new.spec || old.status != new.status
            };
            Arc::new(Followed { evaluator, informer, show, matters })
        }
        ("", "resourcequotas") => counted(evaluator, quotas.clone()),
        _ if *name == devices() => {
            let strip = |claim: &mut ResourceClaim| claim.status = None;
            let informer = cluster.in_shards(resource, |claims| claims.transform(strip));
            Arc::new(Followed { evaluator, informer, show, matters: |old, new| old.spec != new.spec })
        }
        _ => counted(evaluator, cluster.in_shards::<Bare>(resource, |objects| objects.metadata_only())),
    };
    Some(source)
}

/// A source whose objects are only counted.
fn counted<K: Kept>(evaluator: Evaluator, informer: Informer<K>) -> Arc<dyn Source> {
    Arc::new(Followed { evaluator, informer, show: |_| Value::Null, matters: |_, _| false })
}

fn show<K: Serialize>(object: &K) -> Value {
    crate::common::hash::without_empty(serde_json::to_value(object).unwrap_or_default())
}

/// Whether a Pod has terminated, got a deadline, or was resized.
fn pod_matters(old: &Pod, new: &Pod) -> bool {
    let lifetime = |pod: &Pod| {
        (pods::is_finished(pod), pod.spec.as_ref().is_some_and(|spec| spec.active_deadline_seconds.is_some()))
    };
    lifetime(old) != lifetime(new) || amounts(old) != amounts(new)
}

/// The Pod's own resources, and its containers' requested and allocated ones.
fn amounts(pod: &Pod) -> Vec<Option<&k8s_openapi::api::core::v1::ResourceRequirements>> {
    let (spec, status) = (pod.spec.iter(), pod.status.iter());
    let whole = pod.spec.iter().map(|s| s.resources.as_ref());
    let requests =
        spec.flat_map(|s| s.init_containers.iter().flatten().chain(s.containers.iter())).map(|c| c.resources.as_ref());
    let running = status.flat_map(|s| s.init_container_statuses.iter().chain(&s.container_statuses).flatten());
    whole.chain(requests).chain(running.map(|container| container.resources.as_ref())).collect()
}
