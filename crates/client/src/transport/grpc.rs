//! The gRPC transport, which carries fences, causes and progress.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde_json::Value;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity};
use trireme_proto::resources::v1 as proto;
use trireme_telemetry::TraceParent;

use super::grpc_stub::{CALL_TIMEOUT, Stub, decode_cause};
use super::grpc_watch::Watches;
use super::grpc_writes::Writes;
use super::interface::{Item, ListResponse, Request, Response, ResponseFuture, Transport, WatchStream};
use crate::config::Config;
use crate::error::Error;
use crate::token::Bearer;

/// As in client-go. The connect timeout ends with the TCP connection and pings begin after the handshake, so without
/// this a balancer whose backend is gone would hold the channel, and with it every later call.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// The gRPC transport.
pub(crate) struct Grpc {
    stub: Stub,
    watches: Watches,
    writes: Writes,
}

impl std::fmt::Debug for Grpc {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Grpc({})", self.stub.endpoint)
    }
}

impl Grpc {
    /// Connects when the first call is made, and again whenever the connection broke.
    pub(crate) fn new(config: &Config, endpoint: &str, bearer: Option<Arc<Bearer>>) -> Result<Self, Error> {
        // A channel's task must outlive the actor whose call happens to replace the channel.
        let (addresses, runtime) = (endpoint.to_owned(), tokio::runtime::Handle::current());
        let channel = crate::tls::reconnecting(config, move |config| {
            let _entered = runtime.enter();
            channel(config, &addresses)
        })?;
        Ok(Self::from_stub(Stub { channel, endpoint: endpoint.to_owned(), bearer }))
    }

    /// The same connection with another token.
    pub(crate) fn with_bearer(&self, bearer: Arc<Bearer>) -> Self {
        Self::from_stub(Stub { bearer: Some(bearer), ..self.stub.clone() })
    }

    fn from_stub(stub: Stub) -> Self {
        Self { watches: Watches::start(stub.clone()), writes: Writes::new(stub.clone()), stub }
    }

    async fn send(&self, request: &Request, trace: Option<TraceParent>) -> Result<proto::Answer, Error> {
        if Writes::accepts(request) {
            return self.writes.send(to_proto(request)?, trace).await;
        }
        // Boxed, to keep the future small for the writes on the stream.
        let unary = Box::pin(async {
            let message = self.stub.request(to_proto(request)?, trace, Some(call_timeout(request))).await?;
            Ok(self.stub.client().r#do(message).await.map_err(|s| self.stub.to_error(&s))?.into_inner())
        });
        unary.await
    }
}

fn channel(config: &Config, addresses: &str) -> Result<Channel, Error> {
    let addresses = addresses.split(',').map(str::trim).filter(|address| !address.is_empty());
    let endpoints = addresses.map(|address| make_endpoint(config, address)).collect::<Result<Vec<_>, _>>()?;
    match endpoints.as_slice() {
        [] => Err(Error::Config("--resources-endpoint is empty".into())),
        [only] => Ok(only.connect_lazy()),
        _ => Ok(Channel::balance_list(endpoints.into_iter())),
    }
}

fn make_endpoint(config: &Config, address: &str) -> Result<Endpoint, Error> {
    let invalid = |reason: String| Error::Config(format!("--resources-endpoint {address:?}: {reason}"));
    let address = if address.contains("://") { address.to_owned() } else { format!("https://{address}") };
    let mut endpoint = Endpoint::from_shared(address.clone())
        .map_err(|e| invalid(e.to_string()))?
        .user_agent(config.user_agent.clone())
        .map_err(|e| invalid(e.to_string()))?
        .connect_timeout(Duration::from_secs(5))
        .tcp_nodelay(true)
        .tcp_keepalive(Some(Duration::from_secs(30)))
        .http2_keep_alive_interval(Duration::from_secs(10))
        .keep_alive_timeout(Duration::from_secs(5))
        .keep_alive_while_idle(true);
    if address.starts_with("https://") {
        let mut tls = ClientTlsConfig::new().timeout(HANDSHAKE_TIMEOUT);
        if let Some(ca) = config.certificate_authority.as_ref().filter(|_| !config.insecure_skip_tls_verify) {
            tls = tls.ca_certificate(Certificate::from_pem(ca));
        }
        if let Some((certificate, key)) = &config.identity {
            tls = tls.identity(Identity::from_pem(certificate, key));
        }
        if let Some(name) = &config.tls_server_name {
            tls = tls.domain_name(name.clone());
        }
        let configured = if config.insecure_skip_tls_verify {
            endpoint.tls_config_with_verifier(tls, trireme_service::tls::accept_any_server())
        } else {
            endpoint.tls_config(tls)
        };
        endpoint = configured.map_err(|e| invalid(e.to_string()))?;
    }
    Ok(endpoint)
}

pub(super) fn to_proto(request: &Request) -> Result<proto::Request, Error> {
    let options = if request.options.is_null() {
        Bytes::new()
    } else {
        serde_json::to_vec(&request.options).map_err(|e| Error::encode("options", e))?.into()
    };
    Ok(proto::Request {
        verb: request.verb.to_owned(),
        group: request.resource.group.clone(),
        version: request.resource.version.clone(),
        resource: request.resource.plural.clone(),
        namespace: request.namespace.clone(),
        name: request.name.clone(),
        subresource: request.subresource.clone(),
        options,
        body: request.body.clone(),
        content_type: if request.body.is_empty() { String::new() } else { request.content_type.to_owned() },
        fence: request.fence.as_ref().map(|fence| proto::Fence {
            controller: fence.controller.clone(),
            key: fence.key.clone(),
            shard: fence.shard,
            epoch: fence.epoch,
            claim: fence.claim.clone(),
        }),
        metadata_only: request.metadata_only,
    })
}

fn call_timeout(request: &Request) -> Duration {
    let requested = request.options.get("timeoutSeconds").and_then(Value::as_u64);
    requested.map_or(CALL_TIMEOUT, |seconds| Duration::from_secs(seconds.saturating_add(5)))
}

impl Transport for Grpc {
    fn call<'a>(&'a self, request: &'a Request, trace: Option<TraceParent>) -> ResponseFuture<'a, Response> {
        Box::pin(async move {
            let response = self.send(request, trace).await?;
            Ok(Response {
                body: response.body,
                revision: response.revision,
                warnings: response.warnings,
                cause: decode_cause(response.cause),
            })
        })
    }

    fn list<'a>(&'a self, request: &'a Request, trace: Option<TraceParent>) -> ResponseFuture<'a, ListResponse> {
        Box::pin(async move {
            let message = self.stub.request(to_proto(request)?, trace, Some(call_timeout(request))).await?;
            let mut chunks = self.stub.client().list(message).await.map_err(|s| self.stub.to_error(&s))?.into_inner();
            let mut list = ListResponse::default();
            while let Some(chunk) = chunks.message().await.map_err(|s| self.stub.to_error(&s))? {
                list.items.extend(
                    chunk.items.into_iter().map(|item| Item { object: item.object, cause: decode_cause(item.cause) }),
                );
                list.revision = list.revision.max(chunk.revision);
                if chunk.last {
                    list.continue_token = chunk.continue_token;
                    list.remaining = chunk.remaining;
                    return Ok(list);
                }
            }
            Err(Error::unreachable(&self.stub.endpoint, "the list ended before its last chunk"))
        })
    }

    fn watch<'a>(&'a self, request: &'a Request) -> ResponseFuture<'a, WatchStream> {
        Box::pin(async move { Ok(self.watches.open(to_proto(request)?).await) })
    }

    fn supports_fences(&self) -> bool {
        true
    }
}
