//! The state that one worker's controllers share: the client, the shard leases, the clock and the informers.
//!
//! A controller whose keys and writes are namespaced runs in the worker's *shards* ([`Cluster::controller`]), and its
//! informers cache only those shards. In a split shard, other workers reconcile other keys of the same namespace, and
//! the Pods and endpoints of those keys are cached compressed.
//! A cluster-wide controller ([`Cluster::leader_controller`]) runs only on the *leader*, and its
//! informers are empty on other workers. Every worker caches all Nodes.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::admissionregistration::v1::ValidatingAdmissionPolicy;
use k8s_openapi::api::apps::v1::{ControllerRevision, DaemonSet, Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{
    ConfigMap, Endpoints, Namespace, Node, PersistentVolume, PersistentVolumeClaim, ReplicationController, Secret,
    Service, ServiceAccount,
};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::rbac::v1::ClusterRole;
use k8s_openapi::api::resource::v1::{
    Device, DeviceClass, DeviceTaintRule, ResourceClaim, ResourceClaimTemplate, ResourceSlice,
};
use k8s_openapi::api::storage::v1::{StorageClass, VolumeAttributesClass};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use trireme_client::informer::Builder;
use trireme_client::{
    Api, ApiResource, Cacheable, Client, Clock, Controller, DynObject, EventRecorder, Informer, ServiceAccounts,
    ShardLease, Store, Tasks, TypedResource, storage,
};

use crate::common::{label_index, owner, pods};
use crate::devices::{self, eviction};
use crate::endpointslice::selector_index;
use crate::informers::Informers;
use crate::leases::Leases;
use crate::nodes::ipam;
use crate::slim::Pod;
use crate::{Config, bootstrap, shrink, test_clock, token_secrets, volumes};

/// Index of pods by the uid of their controller; pods without one are at [`orphan_index_key`] their namespace.
pub(crate) const PODS_BY_CONTROLLER: &str = "controller";
/// Index of pods by the node they are assigned to.
pub(crate) const PODS_BY_NODE: &str = "node";
/// Index of pods by `namespace/claim` of each claim that their volumes name.
pub(crate) const PODS_BY_CLAIM: &str = "claim";
/// Index of pods by `namespace/claim` of each of their ResourceClaims.
pub(crate) const PODS_BY_RESOURCE_CLAIM: &str = "resource claim";
/// Index of ReplicaSets, ReplicationControllers, Jobs and ResourceClaims, with the same values as [`PODS_BY_CONTROLLER`].
pub(crate) const BY_OWNER: &str = "owner";
/// Index of all claims by the volume that they name; unbound claims are under the empty string.
pub(crate) const CLAIMS_BY_VOLUME: &str = "volume";
/// Index of PersistentVolumes by `namespace/claim` of their `claimRef`.
pub(crate) const VOLUMES_BY_CLAIM: &str = "claim";
/// Index of EndpointSlices by `namespace/service`.
pub(crate) const SLICES_BY_SERVICE: &str = "service";

/// The [`PODS_BY_CONTROLLER`] index value of a namespace's orphans.
pub(crate) fn orphan_index_key(namespace: &str) -> String {
    format!("orphans/{namespace}")
}

/// An object's value in the [`PODS_BY_CONTROLLER`] or [`BY_OWNER`] index.
fn by_controller(object: &impl TypedResource) -> Vec<String> {
    match owner::controller_of(object.meta()) {
        Some(reference) => vec![reference.uid.clone()],
        None => vec![orphan_index_key(object.identity().namespace)],
    }
}

/// The name of a Pod's controller, or else its own.
fn controller_name(pod: &Pod) -> &str {
    owner::controller_of(&pod.metadata).map_or(pod.identity().name, |reference| &reference.name)
}

fn service_name(slice: &EndpointSlice) -> Option<&str> {
    slice.metadata.labels.as_ref()?.get("kubernetes.io/service-name").map(String::as_str)
}

/// The Pods that an owner controls, and the orphans that it might adopt.
pub(crate) fn candidate_pods(pods: &Store<Pod>, owner: &impl Cacheable) -> Vec<Arc<Pod>> {
    candidates(pods, PODS_BY_CONTROLLER, owner)
}

/// The ReplicaSets that a Deployment controls, and the orphans that it might adopt.
pub(crate) fn candidate_sets(sets: &Store<ReplicaSet>, owner: &Deployment) -> Vec<Arc<ReplicaSet>> {
    candidates(sets, BY_OWNER, owner)
}

fn candidates<K: Cacheable>(objects: &Store<K>, index: &'static str, owner: &impl Cacheable) -> Vec<Arc<K>> {
    let mut candidates = objects.by_index(index, owner.uid());
    let namespace = owner.identity().namespace;
    // An owner reference that crosses namespaces is invalid.
    candidates.retain(|object| object.identity().namespace == namespace);
    candidates.extend(objects.by_index(index, &orphan_index_key(namespace)));
    candidates
}

/// The state that a worker's controllers share. Clones share it too.
#[derive(Clone)]
pub(crate) struct Cluster {
    /// The client for writes, which acts as the controller's service account.
    pub(crate) client: Client,
    /// The client of all informers.
    reader: Client,
    accounts: Option<ServiceAccounts>,
    pub(crate) clock: Clock,
    pub(crate) tasks: Tasks,
    pub(crate) config: Arc<Config>,
    /// `None` if this is the only worker.
    leases: Option<Leases>,
    informers: Arc<Informers>,
    /// The leader's cluster-wide informers of kinds that are also cached by shard.
    cluster_wide: Arc<Informers>,
}

impl Cluster {
    pub(crate) fn new(
        client: Client,
        accounts: Option<ServiceAccounts>,
        tasks: Tasks,
        config: Arc<Config>,
        leases: Option<Leases>,
    ) -> Self {
        let reader = client.clone();
        let (informers, cluster_wide) = (Arc::default(), Arc::default());
        Self { client, reader, accounts, clock: Clock::system(), tasks, config, leases, informers, cluster_wide }
    }

    /// A clone whose writes use this service account in kube-system.
    pub(crate) fn acting_as(&self, account: &str) -> Self {
        let client = match &self.accounts {
            Some(accounts) => accounts.client("kube-system", account),
            None => self.reader.clone(),
        };
        Self { client, ..self.clone() }
    }

    /// A sharded controller. Its keys and writes must be namespaced, or be Namespaces.
    pub(crate) fn controller(&self, name: &'static str) -> Controller {
        self.with_lease(name, self.leases.as_ref().map(|leases| &leases.shards))
    }

    /// A controller that one worker runs for the whole cluster.
    pub(crate) fn leader_controller(&self, name: &'static str) -> Controller {
        self.with_lease(name, self.leases.as_ref().map(|leases| &leases.leader))
    }

    fn with_lease(&self, name: &'static str, lease: Option<&ShardLease>) -> Controller {
        let controller = Controller::new(name).clock(&self.clock).trace_window(self.config.trace_window);
        let mut controller = controller.holds_clock(test_clock::delays(name));
        if let Some(period) = self.config.resync_period() {
            controller = controller.resync(period);
        }
        match lease {
            Some(lease) => controller.lease(lease),
            None => controller,
        }
    }

    /// An event recorder for this component.
    pub(crate) fn event_recorder(&self, component: &str) -> EventRecorder {
        EventRecorder::new(&self.client, component, "", &self.clock, &self.tasks)
    }

    /// The number of objects in each of the worker's shards, for the kinds that cause most work.
    pub(crate) fn objects_per_shard(&self) -> BTreeMap<u32, u64> {
        let counts = [
            // Counting namespaces balances the shards before work arrives, so that they need not move during it.
            self.informers.get::<Namespace>().as_ref().map(Informer::counts),
            self.informers.get::<Pod>().as_ref().map(Informer::counts),
            self.informers.get::<Deployment>().as_ref().map(Informer::counts),
            self.informers.get::<Service>().as_ref().map(Informer::counts),
        ];
        let counts: Vec<_> = counts.into_iter().flatten().collect();
        // Only shards that every informer has counted.
        let shards = counts.first().into_iter().flat_map(BTreeMap::keys);
        let sum = |shard: &u32| counts.iter().map(|count| count.get(shard).copied()).sum::<Option<u64>>();
        shards.filter_map(|shard| Some((*shard, sum(shard)?))).collect()
    }

    /// The sum of [`Self::objects_per_shard`], without visiting any object.
    pub(crate) fn total_objects(&self) -> usize {
        self.cached_count::<Namespace>()
            + self.cached_count::<Pod>()
            + self.cached_count::<Deployment>()
            + self.cached_count::<Service>()
    }

    fn cached_count<K: Cacheable>(&self) -> usize {
        self.informers.get::<K>().map_or(0, |informer| informer.store().len())
    }

    // --- sharded informers

    fn sharded<K: TypedResource>(&self) -> Builder<K> {
        self.within_shards(Informer::builder(&self.reader))
    }

    fn within_shards<K: Cacheable>(&self, informer: Builder<K>) -> Builder<K> {
        match &self.leases {
            Some(leases) => informer.sharded_by(&leases.shards),
            None => informer,
        }
    }

    /// An unshared informer of the worker's shards, customized by `configure`.
    pub(crate) fn sharded_informer<K: Cacheable>(
        &self,
        resource: &ApiResource,
        configure: impl FnOnce(Builder<K>) -> Builder<K>,
    ) -> Informer<K> {
        let all = Informer::<K>::dynamic(&self.reader, resource);
        self.within_shards(configure(all)).start(&self.tasks)
    }

    pub(crate) fn deployments(&self) -> Informer<Deployment> {
        self.informers.get_or_start(|| self.sharded().start(&self.tasks))
    }

    pub(crate) fn replica_sets(&self) -> Informer<ReplicaSet> {
        self.informers.get_or_start(|| self.owned())
    }

    pub(crate) fn replication_controllers(&self) -> Informer<ReplicationController> {
        self.informers.get_or_start(|| self.owned())
    }

    fn owned<K: TypedResource>(&self) -> Informer<K> {
        self.sharded().index(BY_OWNER, by_controller).start(&self.tasks)
    }

    pub(crate) fn daemon_sets(&self) -> Informer<DaemonSet> {
        self.informers.get_or_start(|| self.sharded().start(&self.tasks))
    }

    pub(crate) fn stateful_sets(&self) -> Informer<StatefulSet> {
        self.informers.get_or_start(|| self.sharded().start(&self.tasks))
    }

    pub(crate) fn jobs(&self) -> Informer<Job> {
        self.informers.get_or_start(|| self.owned())
    }

    pub(crate) fn cron_jobs(&self) -> Informer<CronJob> {
        self.informers.get_or_start(|| self.sharded().start(&self.tasks))
    }

    pub(crate) fn disruption_budgets(&self) -> Informer<PodDisruptionBudget> {
        self.informers.get_or_start(|| self.sharded().start(&self.tasks))
    }

    pub(crate) fn revisions(&self) -> Informer<ControllerRevision> {
        self.informers.get_or_start(|| self.sharded().start(&self.tasks))
    }

    pub(crate) fn pods(&self) -> Informer<Pod> {
        let node = |pod: &Pod| pod.spec.as_ref().and_then(|s| s.node_name.clone()).into_iter().collect();
        let claims = |pod: &Pod| pods::claims(pod).map(|claim| claim.key.to_string()).collect();
        let resource_claims = |pod: &Pod| devices::claim_keys(pod).iter().map(ToString::to_string).collect();
        let start = || {
            let pods = self.sharded().transform(shrink::pods()).compress_by_owner(controller_name);
            let pods = pods.index(PODS_BY_CONTROLLER, by_controller).index(PODS_BY_NODE, node);
            let pods = pods.index(PODS_BY_RESOURCE_CLAIM, resource_claims);
            pods.index(PODS_BY_CLAIM, claims).index(label_index::NAME, label_index::values).start(&self.tasks)
        };
        self.informers.get_or_start(start)
    }

    pub(crate) fn services(&self) -> Informer<Service> {
        self.informers
            .get_or_start(|| self.sharded().index(selector_index::NAME, selector_index::values).start(&self.tasks))
    }

    pub(crate) fn slices(&self) -> Informer<EndpointSlice> {
        let service = |slice: &EndpointSlice| {
            service_name(slice).map(|name| format!("{}/{name}", slice.identity().namespace)).into_iter().collect()
        };
        let start = || {
            let slices = self.sharded::<EndpointSlice>().transform(shrink::to_fit).index(SLICES_BY_SERVICE, service);
            slices.compress_by_owner(|slice| service_name(slice).unwrap_or_default()).start(&self.tasks)
        };
        self.informers.get_or_start(start)
    }

    pub(crate) fn endpoints(&self) -> Informer<Endpoints> {
        let start = || {
            let endpoints = self.sharded::<Endpoints>().transform(shrink::to_fit);
            endpoints.compress_by_owner(|endpoints| endpoints.identity().name).start(&self.tasks)
        };
        self.informers.get_or_start(start)
    }

    pub(crate) fn namespaces(&self) -> Informer<Namespace> {
        self.informers.get_or_start(|| self.sharded().start(&self.tasks))
    }

    pub(crate) fn service_accounts(&self) -> Informer<ServiceAccount> {
        self.informers.get_or_start(|| self.sharded().start(&self.tasks))
    }

    /// An unshared informer of each namespace's root CA ConfigMap.
    pub(crate) fn root_cas(&self) -> Informer<ConfigMap> {
        let name = format!("metadata.name={}", crate::root_ca::CONFIG_MAP);
        self.sharded().fields(name).start(&self.tasks)
    }

    pub(crate) fn claims(&self) -> Informer<PersistentVolumeClaim> {
        self.informers.get_or_start(|| self.sharded().start(&self.tasks))
    }

    pub(crate) fn resource_claims(&self) -> Informer<ResourceClaim> {
        self.informers.get_or_start(|| self.owned())
    }

    pub(crate) fn resource_claim_templates(&self) -> Informer<ResourceClaimTemplate> {
        self.informers.get_or_start(|| self.sharded().start(&self.tasks))
    }

    /// An unshared informer of service account token Secrets.
    pub(crate) fn token_secrets(&self) -> Informer<Secret> {
        self.sharded().fields(format!("type={}", token_secrets::TYPE)).start(&self.tasks)
    }

    // --- informers of every worker

    /// Nodes without their images, which are most of their size. Never send one in an update.
    pub(crate) fn nodes(&self) -> Informer<Node> {
        let start = || {
            Informer::builder(&self.reader)
                .transform(shrink::node)
                .index(ipam::INDEX, ipam::index_values)
                .start(&self.tasks)
        };
        self.informers.get_or_start(start)
    }

    /// An unshared informer of the Leases in which components advertise their metrics.
    pub(crate) fn metrics_leases(&self) -> Informer<Lease> {
        let leases = Informer::builder(&self.reader).namespace(trireme_monitoring::NAMESPACE);
        leases.labels(trireme_monitoring::LABEL).start(&self.tasks)
    }

    pub(crate) fn device_classes(&self) -> Informer<DeviceClass> {
        let start = || Informer::builder(&self.reader).start(&self.tasks);
        self.informers.get_or_start(start)
    }

    // --- informers of the leader

    fn leader_only<K: TypedResource>(&self) -> Builder<K> {
        self.within_leader_lease(Informer::builder(&self.reader))
    }

    fn within_leader_lease<K: Cacheable>(&self, informer: Builder<K>) -> Builder<K> {
        match &self.leases {
            Some(leases) => informer.sharded_by(&leases.leader),
            None => informer,
        }
    }

    pub(crate) fn node_leases(&self) -> Informer<Lease> {
        let start = || self.leader_only().namespace("kube-node-lease").start(&self.tasks);
        self.informers.get_or_start(start)
    }

    pub(crate) fn cluster_roles(&self) -> Informer<ClusterRole> {
        self.informers.get_or_start(|| self.leader_only().start(&self.tasks))
    }

    pub(crate) fn volumes(&self) -> Informer<PersistentVolume> {
        let claim = |volume: &PersistentVolume| volumes::claim_key(volume).iter().map(ToString::to_string).collect();
        self.informers.get_or_start(|| self.leader_only().index(VOLUMES_BY_CLAIM, claim).start(&self.tasks))
    }

    pub(crate) fn storage_classes(&self) -> Informer<StorageClass> {
        self.informers.get_or_start(|| self.leader_only().start(&self.tasks))
    }

    pub(crate) fn volume_classes(&self) -> Informer<VolumeAttributesClass> {
        self.informers.get_or_start(|| self.leader_only().start(&self.tasks))
    }

    pub(crate) fn service_cidrs(&self) -> Informer<k8s_openapi::api::networking::v1::ServiceCIDR> {
        self.informers.get_or_start(|| self.leader_only().start(&self.tasks))
    }

    pub(crate) fn signing_requests(&self) -> Informer<CertificateSigningRequest> {
        self.informers.get_or_start(|| self.leader_only().start(&self.tasks))
    }

    /// The Secrets that are bootstrap tokens.
    pub(crate) fn bootstrap_tokens(&self) -> Informer<Secret> {
        let selector = format!("type={}", bootstrap::TYPE);
        let start = || self.leader_only().namespace(bootstrap::NAMESPACE).fields(selector).start(&self.tasks);
        self.informers.get_or_start(start)
    }

    /// An unshared informer of `kube-public/cluster-info`.
    pub(crate) fn cluster_info(&self) -> Informer<ConfigMap> {
        let name = format!("metadata.name={}", bootstrap::signer::CONFIG_MAP);
        self.leader_only().namespace(bootstrap::signer::NAMESPACE).fields(name).start(&self.tasks)
    }

    /// An unshared informer.
    pub(crate) fn admission_policies(&self) -> Informer<ValidatingAdmissionPolicy> {
        self.leader_only().start(&self.tasks)
    }

    /// CustomResourceDefinitions, uncached, for occasional reads.
    pub(crate) fn crd_api(&self) -> Api<DynObject> {
        self.reader.dynamic(&CustomResourceDefinition::resource(), "")
    }

    /// The claims of all namespaces.
    pub(crate) fn all_claims(&self) -> Informer<PersistentVolumeClaim> {
        let volume = |claim: &PersistentVolumeClaim| vec![storage::volume_name(claim).unwrap_or_default().to_owned()];
        self.cluster_wide.get_or_start(|| self.leader_only().index(CLAIMS_BY_VOLUME, volume).start(&self.tasks))
    }

    /// The ResourceClaims of all namespaces.
    pub(crate) fn all_resource_claims(&self) -> Informer<ResourceClaim> {
        let start = || self.leader_only().index(eviction::BY_POOL, eviction::claim_pools).start(&self.tasks);
        self.cluster_wide.get_or_start(start)
    }

    /// ResourceSlices with only the names and taints of their devices.
    pub(crate) fn resource_slices(&self) -> Informer<ResourceSlice> {
        let strip = |slice: &mut ResourceSlice| {
            for device in slice.spec.devices.iter_mut().flatten() {
                let Device { name, taints, .. } = std::mem::take(device);
                *device = Device { name, taints, ..Device::default() };
            }
        };
        let slices = || self.leader_only().transform(strip).index(eviction::BY_POOL, eviction::slice_pool);
        self.informers.get_or_start(|| slices().start(&self.tasks))
    }

    pub(crate) fn device_taint_rules(&self) -> Informer<DeviceTaintRule> {
        self.informers.get_or_start(|| self.leader_only().start(&self.tasks))
    }

    /// Like [`Self::leader_informer`], for metadata only.
    pub(crate) fn metadata<K: Cacheable>(
        &self,
        resource: &ApiResource,
        configure: impl FnOnce(Builder<K>) -> Builder<K>,
    ) -> Informer<K> {
        self.leader_informer(resource, |all| configure(all.metadata_only()))
    }

    /// An unshared, cluster-wide informer on the leader, customized by `configure`.
    pub(crate) fn leader_informer<K: Cacheable>(
        &self,
        resource: &ApiResource,
        configure: impl FnOnce(Builder<K>) -> Builder<K>,
    ) -> Informer<K> {
        self.within_leader_lease(configure(Informer::<K>::dynamic(&self.reader, resource))).start(&self.tasks)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use trireme_client::informer::IndexFn;
    use trireme_machinery::labels::Selector;

    use super::*;

    #[test]
    fn owner_index_matches_a_namespace_scan() {
        let mut sets: Vec<ReplicaSet> = Vec::new();
        for (namespace, app) in [("a", "web"), ("a", "db"), ("b", "web")] {
            for (uid, controller) in [("mine", true), ("mine", false), ("other", true)] {
                let owner = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "d", "uid": uid, "controller": controller});
                let name = format!("{app}-{uid}-{controller}");
                let meta =
                    json!({"name": name, "namespace": namespace, "labels": {"app": app}, "ownerReferences": [owner]});
                sets.push(serde_json::from_value(json!({"metadata": meta})).unwrap());
            }
        }
        let index: IndexFn<ReplicaSet> = Arc::new(by_controller);
        let sets = Store::of(vec![(BY_OWNER, index)], sets);
        let meta = json!({"name": "d", "namespace": "a", "uid": "mine"});
        let deployment: Deployment = serde_json::from_value(json!({"metadata": meta})).unwrap();
        let classify = |sets| {
            let classified = owner::classify(&deployment, &Selector::parse("app=web").unwrap(), sets);
            [classified.owned, classified.adopt, classified.release]
        };
        let indexed = classify(candidate_sets(&sets, &deployment));
        assert_eq!(indexed, classify(sets.in_namespace("a")));
        assert_eq!(indexed.map(|sets| sets.len()), [1, 1, 1]);
    }
}
