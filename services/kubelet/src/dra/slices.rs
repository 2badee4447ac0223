//! Deletes the node's ResourceSlices of a driver that is gone, so that no more Pods are scheduled to its devices.

use super::driver::Driver;
use crate::plugins::Registry;
use futures::future::join_all;
use k8s_openapi::api::resource::v1::ResourceSlice;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use trireme_client::{Client, DeleteParams, ListParams};

/// As upstream. A driver that is replaced within this time keeps its slices.
const GRACE_PERIOD: Duration = Duration::from_secs(30);
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// When each driver last responded. For one that never has, it is when the kubelet learned of the driver.
type LastSeen = BTreeMap<String, Instant>;

/// Watches the drivers that register, and those that have slices when the kubelet starts.
pub(super) async fn delete_orphans(client: Client, node: String, mut registry: Registry) {
    let mut last_seen = drivers_with_slices(&client, &node).await;
    let mut drivers: Vec<Arc<Driver>> = Vec::new();

    loop {
        // A driver can publish its slices and fail before its first response, so its registration starts the period.
        let registered = registry.plugins::<Driver>();
        for driver in &registered {
            if !drivers.iter().any(|known| Arc::ptr_eq(known, driver)) {
                last_seen.entry(driver.name.clone()).or_insert_with(Instant::now);
            }
        }
        drivers = registered;

        // A change interrupts a slow check, during which a driver could otherwise come and go unnoticed.
        let check = async {
            probe(&drivers, &mut last_seen).await;
            delete_expired(&client, &node, &mut last_seen).await;
            tokio::time::sleep(CHECK_INTERVAL).await;
        };
        tokio::select! {
            () = check => {}
            () = registry.changed() => {}
        }
    }
}

async fn drivers_with_slices(client: &Client, node: &str) -> LastSeen {
    let of_node = ListParams::default().fields(format!("spec.nodeName={node}"));
    loop {
        match client.api::<ResourceSlice>().list(&of_node).await {
            Ok(list) => return list.items.into_iter().map(|slice| (slice.spec.driver, Instant::now())).collect(),
            Err(error) => tracing::debug!(%error, "failed to list the node's ResourceSlices; retrying"),
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

async fn probe(drivers: &[Arc<Driver>], last_seen: &mut LastSeen) {
    let responses = join_all(drivers.iter().map(|driver| driver.is_reachable())).await;
    for (driver, is_reachable) in drivers.iter().zip(responses) {
        if is_reachable {
            last_seen.insert(driver.name.clone(), Instant::now());
        }
    }
}

/// Deletes the slices of the drivers whose grace period is over, and forgets those drivers. Cancellation safe.
async fn delete_expired(client: &Client, node: &str, last_seen: &mut LastSeen) {
    for (driver, _) in last_seen.clone().into_iter().filter(|(_, seen)| seen.elapsed() >= GRACE_PERIOD) {
        let selection = ListParams::default().fields(format!("spec.nodeName={node},spec.driver={driver}"));
        match client.api::<ResourceSlice>().delete_collection(&DeleteParams::default(), &selection).await {
            Ok(()) => {
                tracing::info!(driver, "deleted the ResourceSlices of an unavailable DRA driver");
                last_seen.remove(&driver);
            }
            Err(error) => tracing::warn!(%error, driver, "failed to delete ResourceSlices; retrying"),
        }
    }
}
