//! The health of a Pod's devices, from DRA drivers and device plugins, for `allocatedResourcesStatus`.

use crate::devices::{Devices, Inventory, Record};
use crate::dra::{self, Claims};
use crate::model::view;
use crate::pleg::ChangedPods;
use k8s_openapi::api::core::v1::{Container, Pod, PodStatus, ResourceHealth, ResourceStatus};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::{mpsc, watch};

/// Polling also notices reports that have expired.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The devices of each Pod, by its UID.
pub(crate) type Snapshot = BTreeMap<String, PodDevices>;

#[derive(Debug, Default, PartialEq)]
pub(crate) struct PodDevices {
    claimed: Vec<dra::ClaimedDevice>,
    /// Those of device plugins, by container and resource.
    plugged: BTreeMap<String, BTreeMap<String, Vec<ResourceHealth>>>,
}

/// Publishes the health of all devices, and requests a sync of the Pods whose devices have changed.
pub(crate) async fn poll(
    claims: Option<Claims>,
    devices: Devices,
    snapshot: watch::Sender<Snapshot>,
    changed: mpsc::Sender<ChangedPods>,
) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let inventory = devices.inventory.borrow().clone();
        let records = if inventory.is_empty() { Ok(Vec::new()) } else { devices.records().await };
        let Ok(records) = records else { continue };
        let mut current = Snapshot::new();
        for (uid, device) in claims.iter().flat_map(Claims::health) {
            current.entry(uid).or_default().claimed.push(device);
        }
        for record in records {
            let health = plugin_health(&inventory, &record);
            let pod = current.entry(record.pod_uid).or_default();
            pod.plugged.entry(record.container).or_default().insert(record.resource, health);
        }
        let differing = current.iter().filter(|(uid, devices)| snapshot.borrow().get(*uid) != Some(devices));
        let uids = ChangedPods::from_iter(differing.map(|(uid, _)| uid.clone()));
        snapshot.send_replace(current);
        if !uids.is_empty() && changed.send(uids).await.is_err() {
            return;
        }
    }
}

fn plugin_health(inventory: &Inventory, record: &Record) -> Vec<ResourceHealth> {
    let health = |id: &String| {
        let health = inventory.get(&record.resource).map_or("Unknown", |resource| resource.health(id));
        ResourceHealth { resource_id: id.clone(), health: Some(health.to_owned()), message: None }
    };
    record.devices.iter().map(health).collect()
}

/// Adds the devices to the status. A container whose devices have been released keeps their last health.
pub(crate) fn report(pod: &Pod, devices: Option<&PodDevices>, previous: &PodStatus, status: &mut PodStatus) {
    for entry in status.container_statuses.iter_mut().flatten() {
        let container = view::spec(pod).containers.iter().find(|container| container.name == entry.name);
        let current = devices.zip(container).map(|(devices, container)| devices.of_container(pod, container));
        let old = previous.container_statuses.iter().flatten().find(|old| old.name == entry.name);
        entry.allocated_resources_status =
            current.filter(|current| !current.is_empty()).or_else(|| old?.allocated_resources_status.clone());
    }
}

impl PodDevices {
    fn of_container(&self, pod: &Pod, container: &Container) -> Vec<ResourceStatus> {
        let mut resources = self.plugged.get(&container.name).cloned().unwrap_or_default();
        for used in container.resources.iter().flat_map(|resources| resources.claims.iter().flatten()) {
            let claim = dra::claim_name(pod, &used.name);
            let request = used.request.as_deref().filter(|request| !request.is_empty());
            let devices = self.claimed.iter().filter(|it| Some(it.claim.as_str()) == claim && it.serves(request));
            let unique = BTreeMap::from_iter(devices.map(|it| (&it.health.resource_id, it.health.clone())));
            let suffix = request.map(|request| format!("/{request}")).unwrap_or_default();
            resources.insert(format!("claim:{}{suffix}", used.name), unique.into_values().collect());
        }
        resources.retain(|_, devices| !devices.is_empty());
        resources.into_iter().map(|(name, devices)| ResourceStatus { name, resources: Some(devices) }).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{from_value, json};

    #[test]
    fn a_container_lists_its_own_devices_and_keeps_them_after_their_release() {
        let health =
            |id: &str| ResourceHealth { resource_id: id.into(), health: Some("Healthy".into()), message: None };
        let claimed = |id, request: &str| dra::ClaimedDevice {
            claim: "shared".into(),
            requests: vec![request.into()],
            health: health(id),
        };
        let devices = PodDevices {
            claimed: vec![claimed("gpu-0", "gpu"), claimed("nic-0", "nic")],
            plugged: [("a".into(), [("example.com/fpga".into(), vec![health("fpga-0")])].into())].into(),
        };
        let pod = json!({"spec": {
            "resourceClaims": [{"name": "hardware", "resourceClaimName": "shared"}],
            "containers": [{"name": "a", "resources": {"claims": [{"name": "hardware", "request": "gpu"}]}}, {"name": "b"}],
        }});
        let pod: Pod = from_value(pod).unwrap();
        let empty: PodStatus = from_value(json!({"containerStatuses": [{"name": "a"}, {"name": "b"}]})).unwrap();

        let mut status = empty.clone();
        report(&pod, Some(&devices), &empty, &mut status);
        let expected = json!([
            {"name": "claim:hardware/gpu", "resources": [health("gpu-0")]},
            {"name": "example.com/fpga", "resources": [health("fpga-0")]},
        ]);
        assert_eq!(json!(status)["containerStatuses"][0]["allocatedResourcesStatus"], expected);
        assert!(json!(status)["containerStatuses"][1]["allocatedResourcesStatus"].is_null());

        let mut released = empty;
        report(&pod, None, &status, &mut released);
        assert_eq!(released, status);
    }
}
