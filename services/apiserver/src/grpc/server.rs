//! The gRPC server.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use futures::{Stream, StreamExt as _};
use rand::RngExt as _;
use rustls::ServerConfig;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Streaming};
use tower::util::MapRequestLayer;
use trireme_proto::resources::v1 as api;
use trireme_proto::resources::v1::resources_server::{Resources, ResourcesServer};
use trireme_proto::trireme::writes::v1::writes_server::{Writes, WritesServer};
use trireme_proto::trireme::writes::v1::{MAX_WRITE_BYTES, Write};
use trireme_service::tasks;
use trireme_service::tls;

use super::convert::{self, Caller};
use super::{body_limit, watch, writes};
use crate::pipeline::{ApiResponse, Completion, Engine, ListResponse};

/// The maximum size of a client's message: a body and its options.
const MAX_REQUEST_BYTES: usize = 4 << 20;
/// The maximum number of concurrent calls on a connection, as upstream's `--http2-max-streams-per-connection`.
const MAX_STREAMS: u32 = 1000;
/// The maximum size of a call's metadata.
const MAX_METADATA_BYTES: u32 = 128 << 10;
/// A chunk of a list is sent when it grows past this.
const LIST_CHUNK_BYTES: usize = 512 << 10;
/// The minimum age at which a connection is closed; the maximum is 1.5 times this. Reconnecting spreads clients over
/// API servers.
const MIN_CONNECTION_AGE: Duration = Duration::from_secs(3600);
/// The number of distinct connection lifetimes, so that clients that connected together (as after a server restart) do
/// not disconnect together.
const CONNECTION_AGES: usize = 8;

/// The gRPC listener.
pub(crate) struct Listener {
    /// The listen address.
    pub(crate) address: SocketAddr,
    engine: Engine,
    listener: TcpListener,
    tls: Arc<ServerConfig>,
}

struct Service {
    engine: Engine,
    shutdown: CancellationToken,
}

// === impl Listener ===

impl Listener {
    /// Creates the gRPC listener on a TCP listener.
    pub(crate) fn new(engine: Engine, listener: TcpListener, tls: Arc<ServerConfig>) -> std::io::Result<Self> {
        Ok(Self { address: listener.local_addr()?, engine, listener, tls })
    }

    /// Serves until `shutdown`.
    pub(crate) async fn run(self, shutdown: CancellationToken) -> Result<(), tonic::transport::Error> {
        let mut incoming = tls::incoming(self.listener, Some(self.tls));
        let (senders, receivers): (Vec<_>, Vec<_>) = (0..CONNECTION_AGES).map(|_| mpsc::channel(1)).unzip();
        let servers = connection_ages().into_iter().zip(receivers).map(|(max_age, receiver)| {
            let service = Arc::new(Service { engine: self.engine.clone(), shutdown: shutdown.clone() });
            let writes = WritesServer::from_arc(service.clone()).max_decoding_message_size(MAX_WRITE_BYTES);
            let resources = ResourcesServer::from_arc(service)
                .max_decoding_message_size(MAX_REQUEST_BYTES)
                .max_encoding_message_size(usize::MAX);
            let engine = self.engine.clone();
            tonic::transport::Server::builder()
                .max_concurrent_streams(MAX_STREAMS)
                // When this server is short of CPU time, a client may cancel all of its calls before one is accepted.
                // The default limit of 20 would then close its connection, with its watches.
                .http2_max_pending_accept_reset_streams(Some(MAX_STREAMS as usize))
                .http2_max_header_list_size(MAX_METADATA_BYTES)
                .http2_keepalive_interval(Some(Duration::from_secs(10)))
                .http2_keepalive_timeout(Some(Duration::from_secs(10)))
                .max_connection_age(max_age)
                .max_connection_age_grace(Duration::from_secs(60))
                .initial_stream_window_size(1 << 20)
                .initial_connection_window_size(4 << 20)
                .layer(MapRequestLayer::new(move |call| body_limit::limit(&engine, call)))
                .add_service(resources)
                .add_service(writes)
                .serve_with_incoming_shutdown(ReceiverStream::new(receiver), shutdown.clone().cancelled_owned())
        });
        let distribute = async {
            for sender in senders.iter().cycle() {
                let Some(connection) = incoming.next().await else { break };
                // A server that has stopped accepts no more connections.
                let _ = sender.send(connection).await;
            }
            // The servers stop by themselves.
            std::future::pending::<()>().await;
        };
        tokio::select! {
            result = try_join_all(servers) => result.map(|_| ()),
            () = distribute => Ok(()),
        }
    }
}

/// Returns distinct connection lifetimes, one from each part of the range.
fn connection_ages() -> Vec<Duration> {
    let step = 0.5 / CONNECTION_AGES as f64;
    (0..CONNECTION_AGES)
        .map(|n| MIN_CONNECTION_AGE.mul_f64(1.0 + step * (n as f64 + rand::rng().random_range(0.0..1.0))))
        .collect()
}

// === impl Service ===

type Reply<T> = Result<Response<T>, tonic::Status>;

#[tonic::async_trait]
impl Resources for Service {
    async fn r#do(&self, call: Request<api::Request>) -> Reply<api::Answer> {
        let caller = Caller::new(call.metadata(), call.extensions(), &self.engine);
        let _buffer = call.extensions().get::<body_limit::Buffer>().cloned();
        let completion = self.serve(&caller, call.into_inner()).await?;
        convert::answer(completion, false).map(Response::new).map_err(|rejection| convert::grpc_status(&rejection))
    }

    type ListStream = Pin<Box<dyn Stream<Item = Result<api::ListChunk, tonic::Status>> + Send>>;

    async fn list(&self, call: Request<api::Request>) -> Reply<Self::ListStream> {
        let caller = Caller::new(call.metadata(), call.extensions(), &self.engine);
        let _buffer = call.extensions().get::<body_limit::Buffer>().cloned();
        let mut message = call.into_inner();
        message.verb = "list".to_owned();
        let metadata_only = message.metadata_only;
        match self.serve(&caller, message).await?.outcome.map_err(|rejection| convert::grpc_status(&rejection))? {
            ApiResponse::List(list) => {
                let (sender, chunks) = mpsc::channel(2);
                tasks::detach(send_list(*list, metadata_only, sender));
                Ok(Response::new(Box::pin(ReceiverStream::new(chunks))))
            }
            _ => Err(tonic::Status::internal("not a list")),
        }
    }

    type WatchStream = Pin<Box<dyn Stream<Item = Result<api::WatchEvent, tonic::Status>> + Send>>;

    async fn watch(&self, call: Request<Streaming<api::WatchRequest>>) -> Reply<Self::WatchStream> {
        let caller = Caller::new(call.metadata(), call.extensions(), &self.engine);
        let events = watch::serve(self.engine.clone(), caller, call.into_inner());
        // An open stream would keep its client on this server, whose cache has stopped, until the process exits.
        let events = ReceiverStream::new(events).take_until(self.shutdown.clone().cancelled_owned());
        Ok(Response::new(Box::pin(events)))
    }
}

#[tonic::async_trait]
impl Writes for Service {
    type SubmitStream = writes::Outcomes;

    async fn submit(&self, call: Request<Streaming<Write>>) -> Reply<Self::SubmitStream> {
        let caller = Caller::new(call.metadata(), call.extensions(), &self.engine);
        let incoming = call.into_inner().take_until(self.shutdown.clone().cancelled_owned());
        Ok(Response::new(writes::serve(self.engine.clone(), caller.for_stream(), incoming)))
    }
}

impl Service {
    async fn serve(&self, caller: &Caller, message: api::Request) -> Result<Completion, tonic::Status> {
        let request = caller.build_request(message).map_err(|rejection| convert::grpc_status(&rejection))?;
        self.engine.serve_catching_panics(&request).await.map_err(|rejection| convert::grpc_status(&rejection))
    }
}

/// Sends a list in chunks. The first carries the revision, and the last is marked as such.
async fn send_list(list: ListResponse, metadata_only: bool, out: mpsc::Sender<Result<api::ListChunk, tonic::Status>>) {
    let mut chunk = api::ListChunk { revision: list.revision, ..api::ListChunk::default() };
    let mut size = 0;
    for stored in &list.items {
        let item = convert::item(&list.kind, stored, metadata_only);
        size += item.object.len();
        chunk.items.push(item);
        if size >= LIST_CHUNK_BYTES {
            size = 0;
            let full_chunk =
                std::mem::replace(&mut chunk, api::ListChunk { revision: list.revision, ..api::ListChunk::default() });
            if out.send(Ok(full_chunk)).await.is_err() {
                return;
            }
        }
    }
    chunk.last = true;
    chunk.continue_token = list.continue_token;
    chunk.remaining = list.remaining.unwrap_or(0);
    chunk.shard_selector = list.shards.map(|shards| shards.to_string()).unwrap_or_default();
    let _ = out.send(Ok(chunk)).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_ages_are_staggered() {
        let connection_ages = connection_ages();
        assert!(
            connection_ages
                .iter()
                .all(|max_age| (MIN_CONNECTION_AGE..MIN_CONNECTION_AGE.mul_f64(1.5)).contains(max_age)),
            "{connection_ages:?}"
        );
        let is_increasing = |pair: &[Duration]| pair[1] > pair[0];
        assert!(
            connection_ages.windows(2).all(is_increasing)
                && connection_ages[CONNECTION_AGES - 1] - connection_ages[0] > MIN_CONNECTION_AGE / 4,
            "{connection_ages:?}"
        );
    }
}
