//! An authenticated gRPC channel, and the conversion of its errors and causes.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::Channel;
use trireme_machinery::status::{Reason, Status};
use trireme_proto::resources::v1 as proto;
use trireme_proto::resources::v1::resources_client::ResourcesClient;
use trireme_proto::trireme::writes::v1::writes_client::WritesClient;
use trireme_service::tls::Reloading;
use trireme_telemetry::{Cause, Hop, TraceParent};

use crate::error::{Error, error_chain};
use crate::token::Bearer;

/// The timeout of a call whose options specify none.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(65);
/// The size limit of a response.
const MAX_MESSAGE_BYTES: usize = 256 << 20;

/// Opens calls and streams.
#[derive(Clone)]
pub(super) struct Stub {
    pub(super) channel: Arc<Reloading<Channel>>,
    pub(super) endpoint: String,
    pub(super) bearer: Option<Arc<Bearer>>,
}

impl Stub {
    pub(super) fn client(&self) -> ResourcesClient<Channel> {
        ResourcesClient::new(Channel::clone(&self.channel.get()))
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES)
    }

    pub(super) fn writes_client(&self) -> WritesClient<Channel> {
        WritesClient::new(Channel::clone(&self.channel.get())).max_decoding_message_size(MAX_MESSAGE_BYTES)
    }

    pub(super) async fn request<T>(
        &self,
        message: T,
        trace: Option<TraceParent>,
        timeout: Option<Duration>,
    ) -> Result<tonic::Request<T>, Error> {
        let mut request = tonic::Request::new(message);
        let ascii = |text: String| MetadataValue::<Ascii>::try_from(text).map_err(|e| Error::encode("metadata", e));
        if let Some(bearer) = &self.bearer {
            request.metadata_mut().insert("authorization", ascii(bearer.header().await?)?);
        }
        if let Some(trace) = trace {
            request.metadata_mut().insert("traceparent", ascii(trace.to_string())?);
        }
        if let Some(timeout) = timeout {
            request.set_timeout(timeout);
        }
        Ok(request)
    }

    pub(super) fn to_error(&self, status: &tonic::Status) -> Error {
        status_to_error(&self.endpoint, status)
    }

    /// Opens the stream of watches.
    pub(super) async fn open_watches(
        &self,
        requests: mpsc::Receiver<proto::WatchRequest>,
    ) -> Result<Streaming<proto::WatchEvent>, Error> {
        let request = self.request(ReceiverStream::new(requests), None, None).await?;
        self.client().watch(request).await.map(tonic::Response::into_inner).map_err(|s| self.to_error(&s))
    }
}

/// Converts a gRPC status: to the Kubernetes Status in its details, a connection error, or a generic Status.
pub(super) fn status_to_error(endpoint: &str, status: &tonic::Status) -> Error {
    if let Ok(response) = serde_json::from_slice::<Status>(status.details())
        && response.code() != 0
    {
        return response.into();
    }
    let (code, reason) = match status.code() {
        tonic::Code::Unavailable | tonic::Code::Cancelled | tonic::Code::Unknown | tonic::Code::DeadlineExceeded => {
            return Error::unreachable(endpoint, CallError(status.clone()));
        }
        tonic::Code::Unauthenticated => (401, Reason::Unauthorized),
        tonic::Code::PermissionDenied => (403, Reason::Forbidden),
        tonic::Code::NotFound => (404, Reason::NotFound),
        tonic::Code::InvalidArgument => (400, Reason::BadRequest),
        tonic::Code::ResourceExhausted => (429, Reason::TooManyRequests),
        _ => (500, Reason::InternalError),
    };
    Status::failure(code, reason, error_chain(&CallError(status.clone()))).into()
}

/// A failed call, with a shorter message than tonic's.
#[derive(Debug)]
pub(super) struct CallError(pub(super) tonic::Status);

impl std::fmt::Display for CallError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?}: {}", self.0.code(), self.0.message())
    }
}

impl std::error::Error for CallError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        self.0.source()
    }
}

/// Decodes the cause in an event or a response.
pub(super) fn decode_cause(cause: Option<proto::Cause>) -> Cause {
    let Some(cause) = cause else { return Cause::default() };
    Cause {
        cause: TraceParent::parse(&cause.cause),
        intent: TraceParent::parse(&cause.intent),
        cause_time: cause.cause_unix_nanos,
        intent_time: cause.intent_unix_nanos,
        inferred: cause.inferred,
    }
    .after_hop(Hop::Watch)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn a_status_in_the_details_is_the_error() {
        let details = br#"{"kind":"Status","apiVersion":"v1","status":"Failure","reason":"NotFound","code":404}"#;
        let status = tonic::Status::with_details(tonic::Code::NotFound, "x", Bytes::from_static(details));
        assert!(status_to_error("e", &status).is_not_found());
        assert!(status_to_error("e", &tonic::Status::unavailable("gone")).is_outcome_unknown());
    }
}
