//! Dynamic resource allocation: the cluster's devices, their use by claims, and the [`Allocator`].
//!
//! Invariant: a device counts as used from the moment that it is chosen. The claim is *in flight* until the outcome of
//! its write is known and the informer has reported it, so there is no gap in which the device looks free.

mod allocation;
mod allocator;
mod capacity;
mod request;
mod selector;
mod slice;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};

use k8s_openapi::api::resource::v1::{
    AllocationResult, DeviceClass, DeviceRequestAllocationResult, DeviceTaint, DeviceTaintRule, ResourceClaim,
    ResourceClaimConsumerReference, ResourceSlice,
};
use parking_lot::Mutex;
use trireme_client::{Change, Object, ObjectKey};

pub(crate) use allocator::{Allocator, Budget, Choice, Failure, TIMEOUT_MESSAGE};
use capacity::Amounts;
use slice::{Device, Pools};

use crate::model::{NodeInfo, PodInfo};

/// With a class's name, this is an extended resource that every DeviceClass provides.
const CLASS_RESOURCE_PREFIX: &str = "deviceclass.resource.kubernetes.io/";

/// Makes the Pods that share a claim reserve it in turn, since concurrent updates would nearly all conflict. It holds the
/// latest version that one of them has written.
pub(crate) type WriteLock = tokio::sync::Mutex<Option<ResourceClaim>>;

/// An object of `resource.k8s.io` was created, changed or deleted.
#[derive(Debug, Clone)]
pub(crate) enum DeviceEvent {
    Claim(Change<ResourceClaim>),
    Slice(Change<ResourceSlice>),
    Class(Change<DeviceClass>),
    TaintRule(Change<DeviceTaintRule>),
}

/// The objects of `resource.k8s.io`, including the allocations that the scheduler is writing.
#[derive(Debug, Clone, Default)]
pub(crate) struct Devices {
    /// Why the objects cannot be read.
    pub(crate) unavailable: Option<String>,
    claims: BTreeMap<ObjectKey, Arc<ResourceClaim>>,
    /// The claims that are being allocated or released, as they will be.
    in_flight: HashMap<ObjectKey, Arc<ResourceClaim>>,
    write_locks: Arc<Mutex<HashMap<ObjectKey, Weak<WriteLock>>>>,
    /// The uses of each device by `claims` and `in_flight`. A claim that is in both appears twice.
    uses: HashMap<DeviceId, Vec<Use>>,
    classes: BTreeMap<ObjectKey, Arc<DeviceClass>>,
    taint_rules: BTreeMap<ObjectKey, Arc<DeviceTaintRule>>,
    pools: Pools,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
struct PoolId {
    driver: String,
    name: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct DeviceId {
    pool: PoolId,
    name: String,
}

/// One allocation of a device.
#[derive(Debug, Clone, PartialEq)]
struct Use {
    /// `None` if it has the whole device.
    share_id: Option<String>,
    consumed: Amounts,
}

// === impl Devices ===

impl Devices {
    /// Records a change that an informer has seen.
    pub(crate) fn apply(&mut self, event: &DeviceEvent) {
        match event {
            DeviceEvent::Claim(change) => {
                if let Some(old) = apply(&mut self.claims, change) {
                    self.remove_uses(&old);
                }
                if let Change::Added(new) | Change::Updated { new, .. } = change {
                    self.add_uses(new);
                }
            }
            DeviceEvent::Slice(change) => self.pools.apply(change),
            DeviceEvent::Class(change) => drop(apply(&mut self.classes, change)),
            DeviceEvent::TaintRule(change) => drop(apply(&mut self.taint_rules, change)),
        }
    }

    /// The claim as the informer has it.
    pub(crate) fn claim(&self, key: &ObjectKey) -> Option<&Arc<ResourceClaim>> {
        self.claims.get(key)
    }

    /// The claims of the namespace whose names start with `prefix.name`.
    pub(crate) fn claims_with_prefix(&self, prefix: ObjectKey) -> impl Iterator<Item = &Arc<ResourceClaim>> {
        let range = self.claims.range(prefix.clone()..);
        let matching =
            range.take_while(move |(key, _)| key.namespace == prefix.namespace && key.name.starts_with(&prefix.name));
        matching.map(|(_, claim)| claim)
    }

    /// Whether a write is in flight that changes the claim's allocation, so that no other may be based on it.
    pub(crate) fn is_changing(&self, claim: &ResourceClaim) -> bool {
        self.in_flight.get(&claim.key()).is_some_and(|next| allocation(next).is_none() || allocation(claim).is_none())
    }

    /// The claim's lock, which exists while a reservation holds it.
    pub(crate) fn write_lock(&self, claim: &ResourceClaim) -> Arc<WriteLock> {
        let mut locks = self.write_locks.lock();
        locks.retain(|_, lock| lock.strong_count() > 0);
        let lock = locks.get(&claim.key()).and_then(Weak::upgrade).unwrap_or_default();
        locks.insert(claim.key(), Arc::downgrade(&lock));
        lock
    }

    /// Marks the claim as in flight, and its devices as used.
    pub(crate) fn begin_write(&mut self, claim: &Arc<ResourceClaim>) {
        if let Some(replaced) = self.in_flight.insert(claim.key(), claim.clone()) {
            self.remove_uses(&replaced);
        }
        self.add_uses(claim);
    }

    /// Undoes [`Self::begin_write`], unless that has been done.
    pub(crate) fn end_write(&mut self, claim: &Arc<ResourceClaim>) {
        if self.in_flight.get(&claim.key()).is_some_and(|current| Arc::ptr_eq(current, claim)) {
            self.in_flight.remove(&claim.key());
            self.remove_uses(claim);
        }
    }

    fn add_uses(&mut self, claim: &ResourceClaim) {
        uses_of(claim).for_each(|(id, used)| self.uses.entry(id).or_default().push(used));
    }

    fn remove_uses(&mut self, claim: &ResourceClaim) {
        for (id, used) in uses_of(claim) {
            let Some(uses) = self.uses.get_mut(&id) else { continue };
            if let Some(at) = uses.iter().position(|other| *other == used) {
                uses.swap_remove(at);
            }
            if uses.is_empty() {
                self.uses.remove(&id);
            }
        }
    }

    fn uses(&self, device: &Device) -> &[Use] {
        self.uses.get(&device.id).map_or(&[], Vec::as_slice)
    }

    /// The device's own taints, and those of the rules that select it.
    fn taints<'a>(&'a self, device: &'a Device) -> impl Iterator<Item = &'a DeviceTaint> {
        let matches = |wanted: &Option<String>, actual: &String| wanted.as_ref().is_none_or(|wanted| wanted == actual);
        let rules = self.taint_rules.values().filter(move |rule| {
            rule.spec.device_selector.as_ref().is_some_and(|selector| {
                matches(&selector.driver, &device.id.pool.driver)
                    && matches(&selector.pool, &device.id.pool.name)
                    && matches(&selector.device, &device.id.name)
            })
        });
        device.spec.taints.iter().flatten().chain(rules.map(|rule| &rule.spec.taint))
    }

    fn class(&self, name: &str) -> Option<&Arc<DeviceClass>> {
        self.classes.get(&ObjectKey::cluster(name))
    }

    /// The name of the class that provides an extended resource. Of several, the newest does.
    pub(crate) fn class_providing(&self, resource: &str) -> Option<&str> {
        let class = match resource.strip_prefix(CLASS_RESOURCE_PREFIX) {
            Some(name) => self.class(name),
            None => (self.classes.values().rev())
                .filter(|class| {
                    class.spec.as_ref().and_then(|it| it.extended_resource_name.as_deref()) == Some(resource)
                })
                .max_by_key(|class| class.metadata.creation_timestamp.as_ref().map(|time| time.0)),
        };
        class?.metadata.name.as_deref()
    }

    /// The Pod's extended resources that a class provides, by name.
    pub(crate) fn extended_resources<'a>(&self, pod: &'a PodInfo) -> Vec<&'a str> {
        let requested = pod.requests.scalars.iter().filter(|(_, amount)| **amount > 0 && self.unavailable.is_none());
        requested.map(|(name, _)| name.as_str()).filter(|name| self.class_providing(name).is_some()).collect()
    }
}

/// Whether the node leaves an extended resource to its DeviceClass, because no device plugin offers it there.
pub(crate) fn is_delegated(resource: &str, node: &NodeInfo) -> bool {
    node.allocatable.scalar(resource) == 0
}

/// Returns the previous version.
fn apply<K: Object>(objects: &mut BTreeMap<ObjectKey, Arc<K>>, change: &Change<K>) -> Option<Arc<K>> {
    match change {
        Change::Added(new) | Change::Updated { new, .. } => objects.insert(new.key(), new.clone()),
        Change::Deleted(old) => objects.remove(&old.key()),
    }
}

pub(crate) fn allocation(claim: &ResourceClaim) -> Option<&AllocationResult> {
    claim.status.as_ref()?.allocation.as_ref()
}

pub(crate) fn consumers(claim: &ResourceClaim) -> &[ResourceClaimConsumerReference] {
    claim.status.as_ref().and_then(|status| status.reserved_for.as_deref()).unwrap_or_default()
}

/// The allocated devices; empty if the claim is not allocated.
pub(crate) fn results(claim: &ResourceClaim) -> &[DeviceRequestAllocationResult] {
    allocation(claim).and_then(|allocation| allocation.devices.as_ref()?.results.as_deref()).unwrap_or_default()
}

/// Admin access does not use a device up.
fn uses_of(claim: &ResourceClaim) -> impl Iterator<Item = (DeviceId, Use)> {
    results(claim).iter().filter(|result| result.admin_access != Some(true)).map(|result| {
        let pool = PoolId { driver: result.driver.clone(), name: result.pool.clone() };
        let consumed = capacity::amounts(result.consumed_capacity.as_ref());
        (DeviceId { pool, name: result.device.clone() }, Use { share_id: result.share_id.clone(), consumed })
    })
}

impl std::fmt::Display for PoolId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.driver, self.name)
    }
}
