//! The calls to one instance of a DRA driver.

use super::checkpoint::Device;
use super::health::{self, Reports};
use crate::error::{Error, Result};
use crate::plugins::{Handler, Plugin};
use crate::unix_grpc::{CallError, Connection};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tonic::{Code, Status};
use tracing::Instrument as _;
use trireme_proto::dra as pb;
use trireme_proto::pluginregistration::PluginInfo;
use trireme_service::tasks;
use trireme_telemetry::{Kind, SpanExt as _};

/// As upstream.
const TIMEOUT: Duration = Duration::from_secs(45);
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// The supported services, the preferred one first. They have the same messages.
const SERVICES: [&str; 2] = ["v1.DRAPlugin", "v1beta1.DRAPlugin"];

pub(crate) const HANDLER: Handler = Handler {
    kind: "DRAPlugin",
    connect: |info, socket| Box::pin(async move { Ok(Arc::new(Driver::new(info, &socket)?) as Plugin) }),
};

pub(super) struct Driver {
    pub(super) name: String,
    service: &'static str,
    connection: Connection,
    reports: watch::Receiver<Reports>,
}

impl Driver {
    fn new(PluginInfo { name, supported_versions: offered, .. }: PluginInfo, socket: &Path) -> Result<Self> {
        let Some(service) = SERVICES.into_iter().find(|service| offered.iter().any(|it| it == service)) else {
            return Err(Error::Pod(format!(
                "none of services supported by the plugin ({offered:?}) are supported by the kubelet ({SERVICES:?})"
            )));
        };
        let connection = Connection::new(socket, TIMEOUT)?;
        let (sender, reports) = watch::channel(Reports::default());
        if let Some(service) = health::SERVICES.into_iter().find(|service| offered.iter().any(|it| it == service)) {
            tasks::detach(health::follow(name.clone(), connection.channel.clone(), service, sender));
        }
        Ok(Self { name, service, connection, reports })
    }

    /// A device's health and message, if this instance has reported it recently.
    pub(super) fn health(&self, device: &Device) -> Option<(&'static str, String)> {
        self.reports.borrow().get(&device.pool, &device.name, Instant::now())
    }

    /// Whether a server responds at the socket, which a driver that has crashed leaves behind.
    pub(super) async fn is_reachable(&self) -> bool {
        let probe = self.unary::<(), ()>("/grpc.health.v1.Health/Check".into(), ());
        let response = tokio::time::timeout(PROBE_TIMEOUT, probe).await;
        response
            .is_ok_and(|it| it.err().is_none_or(|status| matches!(status.code(), Code::Unimplemented | Code::NotFound)))
    }

    /// Returns the devices by the UID of their claim.
    pub(super) async fn prepare(&self, claims: Vec<pb::Claim>) -> Result<BTreeMap<String, Vec<Device>>> {
        let request = pb::NodePrepareResourcesRequest { claims: claims.clone() };
        let convert = |device: pb::Device| Device {
            pool: device.pool_name,
            name: device.device_name,
            share_id: device.share_id,
            cdi_ids: device.cdi_device_ids,
            requests: device.request_names,
        };
        self.call("NodePrepareResources", request, &claims, |response: &mut pb::NodePrepareResourcesResponse, uid| {
            let result = response.claims.remove(uid)?;
            Some((result.error, result.devices.into_iter().map(convert).collect()))
        })
        .await
    }

    pub(super) async fn unprepare(&self, claims: Vec<pb::Claim>) -> Result<()> {
        let request = pb::NodeUnprepareResourcesRequest { claims: claims.clone() };
        let take = |response: &mut pb::NodeUnprepareResourcesResponse, uid: &str| {
            response.claims.remove(uid).map(|result| (result.error, ()))
        };
        self.call("NodeUnprepareResources", request, &claims, take).await.map(drop)
    }

    /// Makes a call in a span. `take` extracts a claim's error text and result, and every claim must succeed.
    async fn call<Q: prost::Message + 'static, R: prost::Message + Default + 'static, T>(
        &self,
        method: &str,
        request: Q,
        claims: &[pb::Claim],
        take: impl Fn(&mut R, &str) -> Option<(String, T)>,
    ) -> Result<BTreeMap<String, T>> {
        let span = trireme_telemetry::span(format!("dra.{method}")).kind(Kind::Client).start();
        let path = format!("/k8s.io.kubelet.pkg.apis.dra.{}/{method}", self.service);
        let response = self.unary(path, request).instrument(span.clone()).await;
        let results = response.map_err(|status| format!("{method}: {}", CallError(status))).and_then(|mut response| {
            let result = |pb::Claim { uid, name, .. }: &pb::Claim| match take(&mut response, uid) {
                Some((error, result)) if error.is_empty() => Ok((uid.clone(), result)),
                Some((error, _)) => Err(format!("{method} failed for ResourceClaim {name}: {error}")),
                None => Err(format!("{method} skipped ResourceClaim {name}")),
            };
            claims.iter().map(result).collect()
        });
        let results = results.map_err(|error: String| Error::Pod(format!("DRA driver {}: {error}", self.name)));
        results.inspect_err(|error| span.fail(error.to_string()))
    }

    async fn unary<Q: prost::Message + 'static, R: prost::Message + Default + 'static>(
        &self,
        path: String,
        request: Q,
    ) -> Result<R, Status> {
        let path = http::uri::PathAndQuery::try_from(path).map_err(|error| Status::internal(error.to_string()))?;
        let mut client = tonic::client::Grpc::new(self.connection.channel.clone());
        client.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
        let response = client.unary(crate::cri::traced_request(request), path, tonic_prost::ProstCodec::default());
        response.await.map(tonic::Response::into_inner)
    }
}
