//! Dynamic resource allocation (DRA): has the drivers prepare the devices of a Pod's ResourceClaims.
//!
//! A claim is prepared before its first Pod gets a sandbox, and unprepared after its last Pod's containers have stopped.
//! The Pod is in the [`checkpoint`] before any driver is called, so even an interrupted call is undone later.

mod cdi;
mod checkpoint;
mod driver;
mod health;
mod references;
mod slices;
mod store;

pub(crate) use self::checkpoint::{Claim, Device};
use self::driver::Driver;
pub(crate) use self::driver::HANDLER;
pub(crate) use self::references::{claim_name, is_backed_by_claim};
use self::store::Store;
use crate::blocking;
use crate::error::{Error, Result};
use crate::host_paths::HostPaths;
use crate::model::view;
use crate::plugins::Registry;
use k8s_openapi::api::core::v1::{Container, Pod, ResourceHealth};
use k8s_openapi::api::resource::v1::ResourceClaim;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use trireme_client::Client;
use trireme_proto::dra as pb;

/// A handle to the claims that this node's Pods use.
#[derive(Clone)]
pub(crate) struct Claims {
    client: Client,
    registry: Registry,
    store: Store,
    host_paths: HostPaths,
}

/// A prepared device of a claim.
#[derive(Debug, PartialEq)]
pub(crate) struct ClaimedDevice {
    pub(crate) claim: String,
    /// If empty, the device belongs to every request of the claim.
    pub(crate) requests: Vec<String>,
    pub(crate) health: ResourceHealth,
}

impl ClaimedDevice {
    /// Whether a container gets the device through this request. `None` stands for all requests.
    pub(crate) fn serves(&self, request: Option<&str>) -> bool {
        let parent = request.and_then(|request| request.split('/').next());
        self.requests.is_empty() || parent.is_none_or(|parent| self.requests.iter().any(|own| own == parent))
    }
}

impl Claims {
    /// Reads the checkpoint. Also returns the task that deletes the ResourceSlices of drivers that are gone.
    pub(crate) fn start(
        root_dir: &Path,
        host_paths: HostPaths,
        node: &str,
        client: &Client,
        registry: Registry,
    ) -> Result<(Self, impl Future<Output = ()> + use<>)> {
        let store = Store::open(root_dir.join("dra-claims.json"))?;
        let cleanup = slices::delete_orphans(client.clone(), node.to_owned(), registry.clone());
        Ok((Self { client: client.clone(), registry, store, host_paths }, cleanup))
    }

    /// Prepares all claims of the Pod, whether or not a container uses them. Cancellation safe.
    pub(crate) async fn prepare(&self, pod: &Pod) -> Result<()> {
        let mut claims = Vec::new();
        for reference in references::of_pod(pod)? {
            let claim = self.client.namespaced::<ResourceClaim>(view::namespace(pod)).get(reference.name).await;
            let claim =
                claim.map_err(|error| Error::Pod(format!("fetch ResourceClaim {}: {error}", reference.name)))?;
            claims.push(Claim::for_pod(pod, &claim, reference.is_generated)?);
        }
        if claims.is_empty() {
            return Ok(());
        }
        // A Pod whose driver was never called must not need that driver to terminate.
        let mut drivers = BTreeMap::new();
        for name in BTreeSet::from_iter(claims.iter().flat_map(|claim| claim.drivers.keys())) {
            drivers.insert(name.clone(), self.driver(name).await?);
        }
        let unprepared = self.store.update(move |checkpoint| checkpoint.acquire(claims)).await??;
        for (name, claims) in by_driver(&unprepared) {
            let devices = drivers.get(name).ok_or_else(|| not_registered(name))?.prepare(claims).await?;
            let ids = devices.values().flatten().flat_map(|device| device.cdi_ids.clone()).collect();
            let (name, host_paths) = (name.to_owned(), self.host_paths.clone());
            blocking::run(move || cdi::translate_mounts(cdi::SPEC_DIR.as_ref(), &ids, &host_paths)).await?;
            self.store.update(move |checkpoint| checkpoint.set_prepared(&name, devices)).await?;
        }
        Ok(())
    }

    /// Releases the claims of a Pod whose containers have stopped for good, and unprepares those that no other Pod uses.
    pub(crate) async fn unprepare(&self, pod_uid: &str) -> Result<()> {
        if !self.is_used_by(pod_uid) {
            return Ok(());
        }
        let uid = pod_uid.to_owned();
        let unused = self.store.update(move |checkpoint| checkpoint.release(&uid)).await?;
        for (name, claims) in by_driver(&unused) {
            self.driver(name).await?.unprepare(claims).await?;
        }
        self.store.update(move |checkpoint| checkpoint.remove(&unused)).await
    }

    /// Whether the Pod has claims that may need to be unprepared.
    pub(crate) fn is_used_by(&self, pod_uid: &str) -> bool {
        self.store.read().of_pod(pod_uid).next().is_some()
    }

    /// The UID, namespace and name of each Pod that uses a claim.
    pub(crate) fn users(&self) -> Vec<(String, String, String)> {
        let checkpoint = self.store.read();
        let users = checkpoint.claims().flat_map(|claim| claim.pods.iter().map(move |pod| (claim, pod)));
        users.map(|(claim, (uid, name))| (uid.clone(), claim.namespace.clone(), name.clone())).collect()
    }

    /// The container's claims, each with only the devices that the container gets.
    pub(crate) fn of_container(&self, pod: &Pod, container: &Container) -> Result<Vec<Claim>> {
        self.store.read().select(view::uid(pod), references::of_container(pod, container)?)
    }

    /// The prepared devices, each with the UID of a Pod that uses it.
    pub(crate) fn health(&self) -> Vec<(String, ClaimedDevice)> {
        let drivers = self.registry.plugins::<Driver>();
        let mut all = Vec::new();
        for claim in self.store.read().claims() {
            let devices = claim.drivers.iter().flat_map(|(name, it)| it.iter().flatten().map(move |it| (name, it)));
            for (name, device) in devices {
                let report = drivers.iter().rev().filter(|it| it.name == *name).find_map(|it| it.health(device));
                let (health, message) = report.unwrap_or(("Unknown", String::new()));
                let own_id = || format!("{name}/{}/{}", device.pool, device.name);
                let health = ResourceHealth {
                    resource_id: device.cdi_ids.first().cloned().unwrap_or_else(own_id),
                    health: Some(health.to_owned()),
                    message: Some(message).filter(|message| !message.is_empty()),
                };
                for uid in claim.pods.keys() {
                    let requests = device.requests.clone();
                    all.push((
                        uid.clone(),
                        ClaimedDevice { claim: claim.name.clone(), requests, health: health.clone() },
                    ));
                }
            }
        }
        all
    }

    /// The newest instance of a driver that responds. There are several during its rolling update.
    async fn driver(&self, name: &str) -> Result<Arc<Driver>> {
        let mut instances = self.registry.plugins::<Driver>();
        instances.retain(|driver| driver.name == name);
        while let Some(driver) = instances.pop() {
            if instances.is_empty() || driver.is_reachable().await {
                return Ok(driver);
            }
        }
        Err(not_registered(name))
    }
}

fn not_registered(driver: &str) -> Error {
    Error::Pod(format!("DRA driver {driver} is not registered"))
}

/// One request's claims for each driver.
fn by_driver(claims: &[Claim]) -> BTreeMap<&str, Vec<pb::Claim>> {
    let mut batches: BTreeMap<&str, Vec<pb::Claim>> = BTreeMap::new();
    for Claim { namespace, name, uid, drivers, .. } in claims {
        for driver in drivers.keys() {
            let claim = pb::Claim { namespace: namespace.clone(), uid: uid.clone(), name: name.clone() };
            batches.entry(driver).or_default().push(claim);
        }
    }
    batches
}

impl std::fmt::Debug for Claims {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Claims").finish_non_exhaustive()
    }
}
