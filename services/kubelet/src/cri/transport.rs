//! gRPC over a Unix socket, with trace context propagation.

use crate::error::{Error, Result};
use std::path::PathBuf;
use tonic::Request;
use tonic::transport::{Channel, Endpoint};
use trireme_proto::runtime::v1::image_service_client::ImageServiceClient;
use trireme_proto::runtime::v1::runtime_service_client::RuntimeServiceClient;
use trireme_telemetry::attributes::RPC_SYSTEM;
use trireme_telemetry::{Hop, Kind, Parent};

/// On a node with a few hundred Pods, a list exceeds tonic's default of 4 MiB.
const MAX_MESSAGE_BYTES: usize = 16 << 20;

#[derive(Clone)]
pub(super) struct Services {
    channel: Channel,
}

impl Services {
    pub(super) fn new(endpoint: &str) -> Result<Self> {
        let path = socket_path(endpoint)?;
        let channel = trireme_service::connect::unix_channel(&Endpoint::from_static("http://cri.localhost"), path);
        Ok(Self { channel })
    }

    pub(super) fn runtime(&self) -> RuntimeServiceClient<Channel> {
        RuntimeServiceClient::new(self.channel.clone())
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES)
    }

    pub(super) fn images(&self) -> ImageServiceClient<Channel> {
        ImageServiceClient::new(self.channel.clone())
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES)
    }
}

/// `unix:///run/x.sock`, `unix:/run/x.sock` or a bare absolute path.
fn socket_path(endpoint: &str) -> Result<PathBuf> {
    let path = endpoint.strip_prefix("unix://").or_else(|| endpoint.strip_prefix("unix:")).unwrap_or(endpoint);
    if path.starts_with('/') {
        return Ok(PathBuf::from(path));
    }
    let reason = "the endpoint must be unix:// followed by an absolute socket path".to_owned();
    Err(Error::Runtime { endpoint: endpoint.to_owned(), reason, is_permanent: true })
}

/// The innermost error, which tonic wraps several times.
pub(super) fn root_cause(status: &tonic::Status) -> String {
    let mut error: Option<&dyn std::error::Error> = std::error::Error::source(status);
    let mut last = status.message().to_owned();
    while let Some(inner) = error {
        last = inner.to_string();
        error = inner.source();
    }
    last
}

/// The span of a mutating call, or a disabled span outside a trace.
pub(super) fn span(name: &'static str) -> tracing::Span {
    if trireme_telemetry::current().is_none() {
        return tracing::Span::none();
    }
    let parent = if Hop::Cri.is_cut() { Parent::Root } else { Parent::Current };
    trireme_telemetry::span(name).kind(Kind::Client).parent(parent).attribute(RPC_SYSTEM, "grpc").start()
}

/// Wraps `message` in a request that propagates the current trace context to the runtime.
pub(crate) fn traced_request<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    if let Some(parent) = trireme_telemetry::current()
        && let Ok(value) = parent.to_string().parse()
    {
        request.metadata_mut().insert("traceparent", value);
    }
    request
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints() {
        for endpoint in ["unix:///run/a.sock", "unix:/run/a.sock", "/run/a.sock"] {
            assert_eq!(socket_path(endpoint).unwrap(), PathBuf::from("/run/a.sock"));
        }
        assert!(socket_path("tcp://127.0.0.1:1").is_err());
    }
}
