//! Deletes the node's ResourceSlices of a driver that is gone, so that no more Pods are scheduled to its devices.

use super::driver::Driver;
use crate::plugins::Registry;
use futures::future::join_all;
use k8s_openapi::api::resource::v1::ResourceSlice;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use trireme_client::{Client, DeleteParams, ListParams};

/// As upstream. A driver that is replaced within this time keeps its slices.
const GRACE_PERIOD: Duration = Duration::from_secs(30);
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Watches the drivers that register, and those that have slices when the kubelet starts.
pub(super) async fn delete_orphans(client: Client, node: String, mut registry: Registry) {
    let (slices, of_node) = (client.api::<ResourceSlice>(), format!("spec.nodeName={node}"));
    let mut last_seen: BTreeMap<String, Instant> = loop {
        match slices.list(&ListParams::default().fields(&of_node)).await {
            Ok(list) => break list.items.into_iter().map(|slice| (slice.spec.driver, Instant::now())).collect(),
            Err(error) => tracing::debug!(%error, "failed to list the node's ResourceSlices; retrying"),
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    };
    loop {
        let drivers = registry.plugins::<Driver>();
        for (driver, is_reachable) in drivers.iter().zip(join_all(drivers.iter().map(|it| it.is_reachable())).await) {
            if is_reachable {
                last_seen.insert(driver.name.clone(), Instant::now());
            }
        }
        for (driver, _) in last_seen.clone().into_iter().filter(|(_, seen)| seen.elapsed() >= GRACE_PERIOD) {
            let selection = ListParams::default().fields(format!("{of_node},spec.driver={driver}"));
            match slices.delete_collection(&DeleteParams::default(), &selection).await {
                Ok(()) => {
                    tracing::info!(driver, "deleted the ResourceSlices of an unavailable DRA driver");
                    last_seen.remove(&driver);
                }
                Err(error) => tracing::warn!(%error, driver, "failed to delete ResourceSlices; retrying"),
            }
        }
        let _timed_out = tokio::time::timeout(CHECK_INTERVAL, registry.changed()).await;
    }
}
