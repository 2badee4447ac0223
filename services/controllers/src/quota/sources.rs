//! The informers of the counted objects. Only resources that a quota in this worker's shards references are watched.
//! Existing informers are shared, and for an object count only the object's identity is cached.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{
    ConfigMap, PersistentVolumeClaim, ReplicationController, ResourceQuota, Secret, Service,
};
use k8s_openapi::api::resource::v1::{DeviceClass, ResourceClaim};
use serde::Serialize;
use serde_json::Value;
use trireme_client::{ApiResource, Cacheable, Change, Client, Controller, Discovery, Informer, ServedResource, Store};
use trireme_kinds::quota::{self, Evaluator, EvaluatorContext};
use trireme_machinery::gvk::GroupResource;
use trireme_machinery::infallible;
use trireme_machinery::resources::Resources;

use super::cached::{CachedQuota, CountedObject};
use crate::cluster::Cluster;
use crate::common::{discovery, pods};
use crate::slim::Pod;

/// The discovery interval for the resources that quotas reference.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(30);

/// The objects of a resource.
pub(super) trait Source: Send + Sync {
    fn resource(&self) -> &ApiResource;
    fn evaluator(&self) -> &Evaluator;
    /// Makes the controller enqueue the quotas that count an object when it is added or deleted, or its usage changes.
    fn add_watch(&self, controller: Controller, quotas: &Store<CachedQuota>) -> Controller;
    /// The usage of a namespace's objects, or `None` until they have synced.
    fn used(&self, quota: &Value, namespace: &str, context: &dyn EvaluatorContext) -> Option<Resources>;
}

struct WatchedSource<K> {
    evaluator: Evaluator,
    informer: Informer<K>,
    /// Converts an object for the evaluator.
    to_value: fn(&K) -> Value,
    /// Whether a change may affect its usage.
    affects_usage: fn(&K, &K) -> bool,
}

impl<K: Cacheable> Source for WatchedSource<K> {
    fn resource(&self) -> &ApiResource {
        self.informer.resource()
    }

    fn evaluator(&self) -> &Evaluator {
        &self.evaluator
    }

    fn add_watch(&self, controller: Controller, quotas: &Store<CachedQuota>) -> Controller {
        let (evaluator, affects_usage, quotas) = (self.evaluator.clone(), self.affects_usage, quotas.clone());
        controller.depends_on(&self.informer, move |change| {
            if let Change::Updated { old, new } = change
                && !affects_usage(old, new)
            {
                return Vec::new();
            }
            let quotas = quotas.in_namespace(change.object().identity().namespace);
            let counts_object = |quota: &&Arc<CachedQuota>| quota.limits().any(|limit| evaluator.matches_limit(limit));
            quotas.iter().filter(counts_object).map(|quota| quota.key()).collect()
        })
    }

    fn used(&self, quota: &Value, namespace: &str, context: &dyn EvaluatorContext) -> Option<Resources> {
        let objects =
            self.informer.watches_partition(namespace).then(|| self.informer.store().scan_namespace(namespace))?;
        Some(self.evaluator.used(quota, objects.map(|object| (self.to_value)(&object)), context))
    }
}

/// The informers of the resources that quotas count.
#[derive(Clone, Default)]
pub(super) struct Sources {
    /// The resources that quotas have referenced. They are never removed, since another quota will probably reference
    /// them.
    referenced: BTreeSet<GroupResource>,
    /// The served resources, as of the last refresh.
    served: Arc<[ServedResource]>,
    watched: BTreeMap<GroupResource, Arc<dyn Source>>,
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
    /// The sources for the resources that quotas reference now.
    pub(super) async fn refreshed(&self, cluster: &Cluster, quotas: &Informer<CachedQuota>) -> Self {
        let mut referenced = self.referenced.clone();
        referenced.extend(quotas.store().list().iter().flat_map(|quota| referenced_resources(quota)));
        let discovered = if referenced.iter().all(|resource| built_in(resource).is_some()) {
            Discovery::default()
        } else {
            discovery::discover_with_retry(&cluster.client, "quota controller").await
        };
        let served = discovery::merge_with_cached(discovered, &self.served);
        let source = |name: &GroupResource| {
            let resource = find(name, &served)?;
            let existing = self.watched.get(name).filter(|source| *source.resource() == resource).cloned();
            Some((name.clone(), existing.or_else(|| start_source(cluster, quotas, name, &resource))?))
        };
        let watched: BTreeMap<_, _> = referenced.iter().filter_map(source).collect();
        let devices = watched
            .contains_key(&resource_claims())
            .then(|| Devices { classes: cluster.device_classes(), pods: cluster.pods() });
        Self { referenced, served: served.into(), watched, devices }
    }

    /// All sources.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Arc<dyn Source>> {
        self.watched.values()
    }

    /// Whether every resource that the quota references has been looked up.
    pub(super) fn has_resolved(&self, quota: &CachedQuota) -> bool {
        referenced_resources(quota).all(|resource| self.referenced.contains(&resource))
    }

    /// Waits until a quota references a new resource, or discovery changes for a referenced one.
    pub(super) async fn wait_until_stale(&self, client: &Client, quotas: &Informer<CachedQuota>) {
        let new_reference = async {
            let mut changes = quotas.subscribe();
            while let Some(event) = changes.recv().await {
                if !self.has_resolved(event.change.object()) {
                    return;
                }
            }
            std::future::pending().await
        };
        let discovery_change = async {
            if self.referenced.iter().all(|resource| built_in(resource).is_some()) {
                return std::future::pending().await;
            }
            loop {
                tokio::time::sleep(DISCOVERY_INTERVAL).await;
                let Ok(discovered) = client.discover().await else { continue };
                let current = discovery::merge_with_cached(discovered, &self.served);
                if self.referenced.iter().any(|resource| find(resource, &current) != find(resource, &self.served)) {
                    return;
                }
            }
        };
        tokio::select! {
            () = new_reference => {}
            () = discovery_change => {}
        }
    }
}

/// The resources that a quota counts.
fn referenced_resources(quota: &CachedQuota) -> impl Iterator<Item = GroupResource> + '_ {
    quota.limits().flat_map(|limit| quota::counted_resources(limit))
}

fn resource_claims() -> GroupResource {
    GroupResource::new("resource.k8s.io", "resourceclaims")
}

/// Resources that every server has.
fn built_in(name: &GroupResource) -> Option<ApiResource> {
    let resources = [
        ApiResource::of::<ConfigMap>(),
        ApiResource::of::<PersistentVolumeClaim>(),
        ApiResource::of::<Pod>(),
        ApiResource::of::<ReplicationController>(),
        ApiResource::of::<ResourceQuota>(),
        ApiResource::of::<Secret>(),
        ApiResource::of::<Service>(),
    ];
    resources.into_iter().find(|resource| resource.group == name.group && resource.plural == name.resource)
}

/// The resource of this name, if it is namespaced and can be watched.
fn find(name: &GroupResource, served: &[ServedResource]) -> Option<ApiResource> {
    let is_match = |served: &&ServedResource| {
        let resource = &served.resource;
        resource.group == name.group
            && resource.plural == name.resource
            && resource.namespaced
            && served.supports(&["create", "list", "watch", "delete"])
    };
    built_in(name).or_else(|| Some(served.iter().find(is_match)?.resource.clone()))
}

fn start_source(
    cluster: &Cluster,
    quotas: &Informer<CachedQuota>,
    name: &GroupResource,
    resource: &ApiResource,
) -> Option<Arc<dyn Source>> {
    let evaluator = Evaluator::of(name)?;
    let source: Arc<dyn Source> = match (&*name.group, &*name.resource) {
        ("", "pods") => {
            Arc::new(WatchedSource { evaluator, informer: cluster.pods(), to_value, affects_usage: pod_usage_changed })
        }
        ("", "services") => {
            let informer = cluster.services();
            Arc::new(WatchedSource { evaluator, informer, to_value, affects_usage: |old, new| old.spec != new.spec })
        }
        ("", "persistentvolumeclaims") => {
            let informer = cluster.claims();
            let affects_usage = |old: &PersistentVolumeClaim, new: &PersistentVolumeClaim| {
                old.spec != new.spec || old.status != new.status
            };
            Arc::new(WatchedSource { evaluator, informer, to_value, affects_usage })
        }
        ("", "resourcequotas") => count_only(evaluator, quotas.clone()),
        _ if *name == resource_claims() => {
            let strip = |claim: &mut ResourceClaim| claim.status = None;
            let informer = cluster.sharded_informer(resource, |claims| claims.transform(strip));
            Arc::new(WatchedSource { evaluator, informer, to_value, affects_usage: |old, new| old.spec != new.spec })
        }
        _ => count_only(
            evaluator,
            cluster.sharded_informer::<CountedObject>(resource, |objects| objects.metadata_only()),
        ),
    };
    Some(source)
}

/// A source whose objects are only counted.
fn count_only<K: Cacheable>(evaluator: Evaluator, informer: Informer<K>) -> Arc<dyn Source> {
    Arc::new(WatchedSource { evaluator, informer, to_value: |_| Value::Null, affects_usage: |_, _| false })
}

fn to_value<K: Serialize>(object: &K) -> Value {
    crate::common::hash::without_empty(infallible::to_value(object))
}

/// Whether a Pod has terminated, got a deadline, or was resized.
fn pod_usage_changed(old: &Pod, new: &Pod) -> bool {
    let lifecycle = |pod: &Pod| {
        (pods::is_finished(pod), pod.spec.as_ref().is_some_and(|spec| spec.active_deadline_seconds.is_some()))
    };
    lifecycle(old) != lifecycle(new) || resource_requirements(old) != resource_requirements(new)
}

/// The Pod's own resources, and its containers' requested and allocated ones.
fn resource_requirements(pod: &Pod) -> Vec<Option<&k8s_openapi::api::core::v1::ResourceRequirements>> {
    let (spec, status) = (pod.spec.iter(), pod.status.iter());
    let pod_level = pod.spec.iter().map(|s| s.resources.as_deref());
    let requests =
        spec.flat_map(|s| s.init_containers.iter().flatten().chain(s.containers.iter())).map(|c| c.resources.as_ref());
    let running = status.flat_map(|s| s.init_container_statuses.iter().chain(&s.container_statuses).flatten());
    pod_level.chain(requests).chain(running.map(|container| container.resources.as_ref())).collect()
}
