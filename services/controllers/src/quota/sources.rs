//! The objects that quotas count. Only what a quota of the worker's shards has named is followed; other controllers' informers
//! are shared, and where the number alone counts no more is kept than that an object is there.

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

use super::kept::{Bare, Noted};
use crate::cluster::Cluster;
use crate::common::{pods, served};
use crate::slim::Pod;

/// How often the server is asked whether it still has what quotas name, and has more of it.
const DISCOVERY: Duration = Duration::from_secs(30);

/// The objects of a resource.
pub(super) trait Source: Send + Sync {
    fn resource(&self) -> &ApiResource;
    fn evaluator(&self) -> &Evaluator;
    /// The controller with the quotas woken that count an object when it comes, goes or costs something else.
    fn wake(&self, controller: Controller, quotas: &Store<Noted>) -> Controller;
    /// What the objects of a namespace come to; `None` while they are not known.
    fn used(&self, quota: &Value, namespace: &str, around: &dyn Surroundings) -> Option<Resources>;
}

struct Followed<K> {
    evaluator: Evaluator,
    informer: Informer<K>,
    /// An object as the rules see it.
    show: fn(&K) -> Value,
    /// Whether it may cost something else after a change.
    matters: fn(&K, &K) -> bool,
}

impl<K: Kept> Source for Followed<K> {
    fn resource(&self) -> &ApiResource {
        self.informer.resource()
    }

    fn evaluator(&self) -> &Evaluator {
        &self.evaluator
    }

    fn wake(&self, controller: Controller, quotas: &Store<Noted>) -> Controller {
        let (evaluator, matters, quotas) = (self.evaluator.clone(), self.matters, quotas.clone());
        controller.depends_on(&self.informer, move |change| {
            if let Change::Updated { old, new } = change
                && !matters(old, new)
            {
                return Vec::new();
            }
            let quotas = quotas.in_namespace(change.object().identity().namespace);
            let counts = |quota: &&Arc<Noted>| quota.limits().any(|limit| evaluator.looks_at(limit));
            quotas.iter().filter(counts).map(|quota| quota.key()).collect()
        })
    }

    fn used(&self, quota: &Value, namespace: &str, around: &dyn Surroundings) -> Option<Resources> {
        let objects = self.informer.looks_at(namespace).then(|| self.informer.store().in_namespace(namespace))?;
        Some(self.evaluator.used(quota, objects.iter().map(|object| (self.show)(object)), around))
    }
}

/// See the module.
#[derive(Clone, Default)]
pub(super) struct Sources {
    /// What quotas had named when these were looked for. What none names any more stays: others will name it again.
    wanted: BTreeSet<GroupResource>,
    /// What the server had then.
    served: Arc<[Served]>,
    followed: BTreeMap<GroupResource, Arc<dyn Source>>,
    /// Where claims of devices are counted.
    pub(super) devices: Option<Devices>,
}

/// What tells the cost of devices.
#[derive(Clone)]
pub(super) struct Devices {
    pub(super) classes: Informer<DeviceClass>,
    pub(super) pods: Informer<Pod>,
}

// === impl Sources ===

impl Sources {
    /// Those that quotas name now.
    pub(super) async fn renewed(&self, cluster: &Cluster, quotas: &Informer<Noted>) -> Self {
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

    /// Each of them.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Arc<dyn Source>> {
        self.followed.values()
    }

    /// Everything that the quota names was looked for.
    pub(super) fn know(&self, quota: &Noted) -> bool {
        named(quota).all(|resource| self.wanted.contains(&resource))
    }

    /// Waits until a quota names more, or the server has something else of what they name.
    pub(super) async fn outgrown(&self, client: &Client, quotas: &Informer<Noted>) {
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
fn named(quota: &Noted) -> impl Iterator<Item = GroupResource> + '_ {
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

/// The resource of a name, if its objects lie in namespaces and can be followed.
fn find(name: &GroupResource, served: &[Served]) -> Option<ApiResource> {
    let is_meant = |served: &&Served| {
        let resource = &served.resource;
        resource.group == name.group
            && resource.plural == name.resource
            && resource.namespaced
            && served.takes(&["create", "list", "watch", "delete"])
    };
    built_in(name).or_else(|| Some(served.iter().find(is_meant)?.resource.clone()))
}

fn follow(
    cluster: &Cluster,
    quotas: &Informer<Noted>,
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

/// Objects of which only the number counts.
fn counted<K: Kept>(evaluator: Evaluator, informer: Informer<K>) -> Arc<dyn Source> {
    Arc::new(Followed { evaluator, informer, show: |_| Value::Null, matters: |_, _| false })
}

fn show<K: Serialize>(object: &K) -> Value {
    crate::common::hash::without_empty(serde_json::to_value(object).unwrap_or_default())
}

/// Whether a pod has ended, got a deadline, or was resized.
fn pod_matters(old: &Pod, new: &Pod) -> bool {
    let ends = |pod: &Pod| {
        (pods::is_finished(pod), pod.spec.as_ref().is_some_and(|spec| spec.active_deadline_seconds.is_some()))
    };
    ends(old) != ends(new) || amounts(old) != amounts(new)
}

/// What a pod asks for as a whole, and what its containers ask for and have.
fn amounts(pod: &Pod) -> Vec<Option<&k8s_openapi::api::core::v1::ResourceRequirements>> {
    let (spec, status) = (pod.spec.iter(), pod.status.iter());
    let whole = pod.spec.iter().map(|s| s.resources.as_ref());
    let asked =
        spec.flat_map(|s| s.init_containers.iter().flatten().chain(&s.containers)).map(|c| c.resources.as_ref());
    let running = status.flat_map(|s| s.init_container_statuses.iter().chain(&s.container_statuses).flatten());
    whole.chain(asked).chain(running.map(|container| container.resources.as_ref())).collect()
}
