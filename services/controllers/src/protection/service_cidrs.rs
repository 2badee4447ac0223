//! Reports ServiceCIDRs as ready, and protects one that has an address which no other covers.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;
use k8s_openapi::api::networking::v1::{IPAddress, ServiceCIDR};
use serde_json::json;
use trireme_client::{
    Action, Client, Clock, Controller, Error, ListParams, Object, ObjectKey, Patch, PatchParams, ReconcileError,
    Reconciler, Store,
};

use super::{FinalizerAction, has_finalizer, write};
use crate::cluster::Cluster;
use crate::common::amounts::time_remaining;

const FINALIZER: &str = "networking.k8s.io/service-cidr-finalizer";
const ALLOCATED: &str = "ipaddress.kubernetes.io/managed-by=ipallocator.k8s.io";
/// How long an API server that has not seen the deletion yet may still allocate from the range.
const GRACE_SECONDS: i64 = 10;
/// Deletions are rare, so the addresses are listed at this interval during one, and not cached.
const RECHECK_PERIOD: Duration = Duration::from_secs(10);

struct ServiceCidrs {
    client: Client,
    cidrs: Store<ServiceCIDR>,
    clock: Clock,
}

/// Builds the controller and its reconciler.
pub(crate) fn controller(cluster: &Cluster) -> (Controller, Arc<dyn Reconciler>) {
    let cidrs = cluster.service_cidrs();
    let controller = cluster.leader_controller("service-cidr").watch(&cidrs, |cidr| vec![cidr.key()]);
    let reconciler =
        ServiceCidrs { client: cluster.client.clone(), cidrs: cidrs.store(), clock: cluster.clock.clone() };
    (controller, Arc::new(reconciler))
}

/// Whether the API server can allocate the address from this ServiceCIDR.
fn covers(cidr: &ServiceCIDR, address: IpAddr) -> bool {
    let mut ranges = cidr.spec.iter().flat_map(|spec| spec.cidrs.iter().flatten()).filter_map(|text| text.parse().ok());
    ranges.any(|range: IpNet| {
        range.contains(&address) && address != range.network() && (address.is_ipv6() || address != range.broadcast())
    })
}

/// Whether an address depends on this ServiceCIDR. Others that are being deleted do not count, or both could go.
fn is_needed(cidr: &ServiceCIDR, all: &[Arc<ServiceCIDR>], mut addresses: impl Iterator<Item = IpAddr>) -> bool {
    let is_covered = |address| all.iter().any(|other| !other.is_deleting() && covers(other, address));
    addresses.any(|address| covers(cidr, address) && !is_covered(address))
}

#[async_trait::async_trait]
impl Reconciler for ServiceCidrs {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let Some(cidr) = self.cidrs.get(key) else { return Ok(Action::Done) };
        let is_protected = has_finalizer(&cidr.metadata, FINALIZER);
        let Some(deleted_at) = &cidr.metadata.deletion_timestamp else {
            if !is_protected {
                write(&self.client.api(), &*cidr, FINALIZER, FinalizerAction::Add).await?;
            }
            self.set_ready(&cidr, "True", "", "Kubernetes Service CIDR is ready").await?;
            return Ok(Action::Done);
        };
        if !is_protected {
            return Ok(Action::Done);
        }
        let addresses = self.client.api::<IPAddress>().list(&ListParams::default().labels(ALLOCATED)).await?.items;
        let addresses = addresses.iter().filter_map(|address| address.metadata.name.as_ref()?.parse().ok());
        if is_needed(&cidr, &self.cidrs.list(), addresses) {
            let message = "There are still IPAddresses referencing the ServiceCIDR, please remove them or create a new ServiceCIDR";
            self.set_ready(&cidr, "False", "Terminating", message).await?;
            return Ok(Action::RequeueAfter(RECHECK_PERIOD));
        }
        if let Some(delay) = time_remaining(deleted_at.0, GRACE_SECONDS, self.clock.now()) {
            return Ok(Action::RequeueAfter(delay));
        }
        write(&self.client.api(), &*cidr, FINALIZER, FinalizerAction::Remove).await?;
        Ok(Action::Done)
    }
}

impl ServiceCidrs {
    async fn set_ready(&self, cidr: &ServiceCIDR, status: &str, reason: &str, message: &str) -> Result<(), Error> {
        let mut conditions = cidr.status.iter().flat_map(|status| status.conditions.iter().flatten());
        if conditions.any(|ready| ready.type_ == "Ready" && ready.status == status && ready.message == message) {
            return Ok(());
        }
        let now = format!("{:.0}", self.clock.now());
        let ready =
            json!({"type": "Ready", "status": status, "reason": reason, "message": message, "lastTransitionTime": now});
        let patch = Patch::Strategic(json!({"status": {"conditions": [ready]}}));
        self.client.api::<ServiceCIDR>().patch_status(&cidr.key().name, &PatchParams::default(), &patch).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cidr(cidrs: &[&str], is_deleted: bool) -> Arc<ServiceCIDR> {
        let metadata = json!({"deletionTimestamp": is_deleted.then_some("2026-01-01T00:00:00Z")});
        Arc::new(serde_json::from_value(json!({"metadata": metadata, "spec": {"cidrs": cidrs}})).unwrap())
    }

    #[test]
    fn a_range_is_needed_while_no_other_covers_one_of_its_addresses() {
        let deleted = cidr(&["192.168.0.0/24", "2001:db8::/64"], true);
        let needed = |other: Arc<ServiceCIDR>, address: &str| {
            is_needed(&deleted, &[deleted.clone(), other], address.parse().into_iter())
        };
        assert!(!needed(cidr(&[], false), "10.96.0.1"));
        assert!(needed(cidr(&["192.168.0.0/16"], false), "2001:db8::1"));
        assert!(!needed(cidr(&["192.168.0.0/16"], false), "192.168.0.1"));
        assert!(needed(cidr(&["192.168.0.0/16"], true), "192.168.0.1"));
        assert!(needed(cidr(&["192.168.0.0/25"], false), "192.168.0.127"), "that is the other's broadcast address");
    }
}
