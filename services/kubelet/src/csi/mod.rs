//! The node's side of the Container Storage Interface: which drivers are registered, and which volumes are in use.
//!
//! The plugin [`Registry`] finds drivers by their sockets. The [`reporter`] actor publishes them in the CSINode, and the
//! volumes of the [`staging`] directory in the Node's status. Mounting is the volume manager's work.

mod driver;
mod node_info;
mod reporter;
mod staging;
mod unstaging;

pub(crate) use crate::unix_grpc::CallError;
pub(crate) use driver::{Capability, Driver, HANDLER};
pub(crate) use staging::{StagedVolume, Staging, VolumeId, device_publish_dir};

use crate::api::Events;
use crate::error::{Error, Result};
use crate::plugins::Registry;
use k8s_openapi::api::core::v1::Node;
use reporter::{ReportVolumes, Reporter};
use std::path::Path;
use std::sync::Arc;
use tokio::sync::Notify;
use trireme_client::Client;
use trireme_service::actor::Address;
use unstaging::Unstager;

/// A handle to the node's CSI drivers.
#[derive(Clone)]
pub(crate) struct Csi {
    pub(crate) client: Client,
    pub(crate) node_name: String,
    pub(crate) events: Arc<dyn Events>,
    pub(crate) staging: Staging,
    registry: Registry,
    reporter: Address<Reporter>,
    refresh: Arc<Notify>,
    /// Keeps the actor running; it stops when its last address is dropped.
    _unstager: Address<Unstager>,
}

impl Csi {
    /// Creates the plugin directories below `root_dir` and starts the actors.
    pub(crate) fn start(
        root_dir: &Path,
        registry: Registry,
        node_name: &str,
        client: &Client,
        events: &Arc<dyn Events>,
    ) -> Result<Self> {
        let staging = Staging::open(root_dir)?;
        let (client, node_name, events) = (client.clone(), node_name.to_owned(), events.clone());
        let refresh = Arc::new(Notify::new());
        let reporter = Reporter::start(reporter::Sources {
            client: client.clone(),
            node_name: node_name.clone(),
            events: events.clone(),
            staging: staging.clone(),
            registry: registry.clone(),
            refresh: refresh.clone(),
        });
        let unstager = Unstager { staging: staging.clone(), registry: registry.clone(), reporter: reporter.clone() };
        Ok(Self { client, node_name, events, staging, registry, reporter, refresh, _unstager: unstager.start() })
    }

    /// Has the drivers' volume limits read and reported again.
    pub(crate) fn refresh_limits(&self) {
        self.refresh.notify_one();
    }

    /// The newest registered driver of this name.
    pub(crate) fn driver(&self, name: &str) -> Result<Arc<Driver>> {
        find_driver(&self.registry, name)
    }

    /// Updates the Node's `volumesInUse` from the staging directory and returns the Node. A failed update is retried.
    pub(crate) async fn report_volumes_in_use(&self) -> Result<Node> {
        report_volumes(&self.reporter).await
    }

    /// Unstages a volume whose last user has left. A failed attempt is repeated in the background.
    pub(crate) async fn release(&self, driver: &Driver, volume: &StagedVolume<'_>) -> Result<()> {
        unstaging::release(driver, volume, &self.reporter).await
    }
}

fn find_driver(registry: &Registry, name: &str) -> Result<Arc<Driver>> {
    let missing = || Error::Pod(format!("driver name {name} not found in the list of registered CSI drivers"));
    registry.plugins::<Driver>().into_iter().rfind(|driver| driver.name == name).ok_or_else(missing)
}

async fn report_volumes(reporter: &Address<Reporter>) -> Result<Node> {
    reporter.send(ReportVolumes).await.map_err(|error| Error::Pod(format!("CSI reporter: {error}")))?
}
