//! Reads a fork once its controllers have come to rest.

use std::{collections::BTreeMap, time::Duration};

use serde_json::{Value, json};
use tokio::time::{Instant, sleep};
use trireme_diagnosis::Finding;
use trireme_inspect::{
    access::{Api, Resources},
    gather,
};
use trireme_machinery::meta;
use trireme_testing::CLOCK_ADVANCES;

use crate::dev::objects;

/// The clock waits for the workloads. The other controllers are done when nothing has changed for this long.
const QUIET_PERIOD: Duration = Duration::from_millis(400);
const TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Default)]
pub(super) struct Snapshot {
    /// By UID, without Events and Leases.
    pub(super) objects: BTreeMap<String, Value>,
    pub(super) faults: Vec<Finding>,
    pub(super) is_at_rest: bool,
}

impl Snapshot {
    /// Lets simulated time pass first.
    pub(super) async fn after(fork: &Api, advance: Duration) -> anyhow::Result<Self> {
        let spec = json!({"duration": format!("{}ms", advance.as_millis())});
        objects::create(fork, CLOCK_ADVANCES, json!({"spec": spec}), false).await?;
        let deadline = Instant::now() + TIMEOUT;
        let mut snapshot = Self { objects: read(fork).await?, ..Self::default() };
        while !snapshot.is_at_rest && Instant::now() < deadline {
            sleep(QUIET_PERIOD).await;
            let objects = read(fork).await?;
            snapshot.is_at_rest = objects == snapshot.objects;
            snapshot.objects = objects;
        }
        let resources = Resources::read(fork).await.map_err(objects::error)?;
        snapshot.faults = gather::scan(fork, &resources, "").await.findings;
        Ok(snapshot)
    }
}

async fn read(fork: &Api) -> anyhow::Result<BTreeMap<String, Value>> {
    let mut resources = objects::stored_resources(fork).await?;
    resources.retain(|resource| !matches!(resource.name().as_str(), "events" | "leases.coordination.k8s.io"));
    // A definition may be deleted meanwhile, and a fork cannot convert every custom resource.
    let lists = objects::list_all(fork, &resources, "").await.into_iter().filter_map(|(_, list)| list.ok());
    Ok(lists.flatten().map(|object| (meta::uid(&object).to_owned(), object)).collect())
}
