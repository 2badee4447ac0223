//! The calls to one device plugin.

use super::records::Candidates;
use crate::error::{Error, Result};
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;
use tonic::Streaming;
use tonic::transport::{Channel, Endpoint};
use tracing::Instrument as _;
use trireme_proto::deviceplugin::device_plugin_client::DevicePluginClient;
use trireme_proto::deviceplugin::{self as pb};
use trireme_telemetry::{Kind, SpanExt as _};

/// As upstream's for `PreStartContainer`.
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(super) struct Plugin {
    resource: String,
    client: DevicePluginClient<Channel>,
    options: pb::DevicePluginOptions,
}

impl Plugin {
    pub(super) async fn connect(resource: &str, socket: &Path) -> Result<Self> {
        let endpoint = Endpoint::from_shared(format!("unix://{}", socket.display()));
        let endpoint = endpoint.map_err(|error| Error::Pod(format!("invalid socket path {socket:?}: {error}")))?;
        let client = DevicePluginClient::new(endpoint.connect_lazy());
        let mut plugin = Self { resource: resource.to_owned(), client, options: pb::DevicePluginOptions::default() };
        let mut client = plugin.client.clone();
        plugin.options = plugin.call("GetDevicePluginOptions", client.get_device_plugin_options(pb::Empty {})).await?;
        Ok(plugin)
    }

    /// Its lists of devices. The first may take any time.
    pub(super) async fn watch(&self) -> Option<Streaming<pb::ListAndWatchResponse>> {
        self.client.clone().list_and_watch(pb::Empty {}).await.ok().map(tonic::Response::into_inner)
    }

    /// The devices that the plugin would choose, if it has a preference.
    pub(super) async fn preferred(&self, candidates: &Candidates, count: usize) -> Result<Vec<String>> {
        if !self.options.get_preferred_allocation_available || candidates.reusable.len() >= count {
            return Ok(Vec::new());
        }
        let container_requests = vec![pb::ContainerPreferredAllocationRequest {
            available_device_i_ds: [&candidates.reusable[..], &candidates.free].concat(),
            must_include_device_i_ds: candidates.reusable.clone(),
            allocation_size: count.try_into().unwrap_or(i32::MAX),
        }];
        let (mut client, request) = (self.client.clone(), pb::PreferredAllocationRequest { container_requests });
        let response = self.call("GetPreferredAllocation", client.get_preferred_allocation(request)).await?;
        Ok(response.container_responses.into_iter().flat_map(|response| response.device_i_ds).collect())
    }

    pub(super) async fn allocate(&self, devices: &BTreeSet<String>) -> Result<pb::ContainerAllocateResponse> {
        let container_requests = vec![pb::ContainerAllocateRequest { devices_ids: devices.iter().cloned().collect() }];
        let mut client = self.client.clone();
        let response = self.call("Allocate", client.allocate(pb::AllocateRequest { container_requests })).await?;
        response.container_responses.into_iter().next().ok_or_else(|| self.error("Allocate", "the response is empty"))
    }

    pub(super) async fn pre_start(&self, devices: &BTreeSet<String>) -> Result<()> {
        if !self.options.pre_start_required {
            return Ok(());
        }
        let (mut client, devices_ids) = (self.client.clone(), devices.iter().cloned().collect());
        self.call("PreStartContainer", client.pre_start_container(pb::PreStartContainerRequest { devices_ids }))
            .await
            .map(drop)
    }

    async fn call<T>(&self, method: &str, call: impl Future<Output = tonic::Result<tonic::Response<T>>>) -> Result<T> {
        let span = trireme_telemetry::span(format!("device.{method}")).kind(Kind::Client).start();
        let result = match tokio::time::timeout(TIMEOUT, call).instrument(span.clone()).await {
            Ok(result) => {
                result.map(tonic::Response::into_inner).map_err(|status| self.error(method, status.message()))
            }
            Err(_) => Err(self.error(method, "timed out")),
        };
        result.inspect_err(|error| span.fail(error.to_string()))
    }

    fn error(&self, method: &str, message: &str) -> Error {
        Error::Pod(format!("the device plugin of {} failed in {method}: {message}", self.resource))
    }
}
