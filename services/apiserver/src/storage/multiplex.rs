//! Sends transactions and read index requests to one member on a shared stream.
//!
//! That takes much less CPU time than a unary call each. Unary calls remain for large transactions, which would delay
//! the others, and for etcd, which has no such stream.

use std::collections::HashMap;
use std::sync::Arc;

use prost::Message as _;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::transport::Channel;
use tonic::{Code, Status};
use trireme_proto::etcdserverpb::kv_client::KvClient;
use trireme_proto::etcdserverpb::{TxnRequest, TxnResponse};
use trireme_proto::store::v1::store_client::StoreClient;
use trireme_proto::store::v1::{QUOTA_METADATA, ReadIndexRequest, ReadIndexResponse};
use trireme_proto::trireme::multiplex::v1::multiplex_client::MultiplexClient;
use trireme_proto::trireme::multiplex::v1::{Call, MAX_CALLS_IN_FLIGHT, Outcome, call, outcome};
use trireme_service::tasks;
use trireme_telemetry::Hop;

use super::client::Transport;

/// Larger transactions are unary calls.
const MAX_TXN_BYTES: usize = 128 << 10;

/// Receives a call's result, which is `None` if the member has no stream.
type Reply = oneshot::Sender<Result<Option<outcome::Response>, Status>>;
type Calls = mpsc::Receiver<(Call, Reply)>;

/// A handle to the task that owns the stream. The task exits when this is dropped.
pub(super) struct Multiplexer {
    calls: mpsc::Sender<(Call, Reply)>,
    kv: KvClient<Transport>,
    store: StoreClient<Transport>,
}

impl Multiplexer {
    /// Opens the stream on first use. The other clients make the unary calls.
    pub(super) fn start(channel: Channel, kv: KvClient<Transport>, store: StoreClient<Transport>) -> Arc<Self> {
        let (calls, receiver) = mpsc::channel(MAX_CALLS_IN_FLIGHT);
        tasks::detach(run(MultiplexClient::new(channel).max_decoding_message_size(usize::MAX), receiver));
        Arc::new(Self { calls, kv, store })
    }

    /// Runs a transaction on the shared stream, or else as a unary call. `quota` lets it exceed the store's quota.
    pub(super) async fn txn(
        self: Arc<Self>,
        txn: &TxnRequest,
        quota: Option<&'static str>,
        deadline: Instant,
    ) -> Result<TxnResponse, Status> {
        // The channel is closed once the member has turned out to have no stream. A large transaction stays off the
        // stream, because it would delay the calls behind it.
        if !self.calls.is_closed() && txn.encoded_len() <= MAX_TXN_BYTES {
            // A call on a stream has no gRPC metadata, so it carries its trace context and its quota itself.
            let parent = Hop::Store.propagate(trireme_telemetry::current()).filter(|parent| parent.sampled());
            let mut call = Call {
                traceparent: parent.map(String::from).unwrap_or_default(),
                quota: quota.unwrap_or_default().to_owned(),
                ..Call::default()
            };
            call.request = Some(call::Request::Txn(txn.clone()));

            // `None` means that the member has no stream and has not received the call, so it is safe to send again.
            if let Some(outcome::Response::Txn(response)) = self.send(call, deadline).await? {
                return Ok(response);
            }
        }

        let mut request = tonic::Request::new(txn.clone());
        if let Some(quota) = quota {
            request.metadata_mut().insert(QUOTA_METADATA, tonic::metadata::MetadataValue::from_static(quota));
        }
        // Boxed, to keep the future small for the calls on the stream.
        Ok(Box::pin(self.kv.clone().txn(request)).await?.into_inner())
    }

    /// The store's identity and its linearizable revision; `None` for etcd, which has no such call.
    pub(super) async fn read_index(self: Arc<Self>, deadline: Instant) -> Result<Option<ReadIndexResponse>, Status> {
        let mut call = Call::default();
        call.request = Some(call::Request::ReadIndex(ReadIndexRequest {}));
        if let Some(outcome::Response::ReadIndex(response)) = self.send(call, deadline).await? {
            return Ok(Some(response));
        }
        match Box::pin(self.store.clone().read_index(ReadIndexRequest {})).await {
            Ok(response) => Ok(Some(response.into_inner())),
            Err(status) if status.code() == Code::Unimplemented => Ok(None),
            Err(status) => Err(status),
        }
    }

    /// Returns `None` if the member has no stream, in which case it has not received the call.
    async fn send(&self, mut call: Call, deadline: Instant) -> Result<Option<outcome::Response>, Status> {
        let timeout = deadline.saturating_duration_since(Instant::now());
        call.timeout_micros = timeout.as_micros().try_into().unwrap_or(u64::MAX);
        let (reply, result) = oneshot::channel();
        if self.calls.send((call, reply)).await.is_err() {
            return Ok(None);
        }
        result.await.unwrap_or_else(|_| Err(Status::unavailable("the stream to the store was closed")))
    }
}

/// Owns the stream to one member: opens it for the first call, and again for the first call after it has ended.
/// Exits when the [`Multiplexer`] is dropped, or when the member turns out to have no such stream.
async fn run(mut client: MultiplexClient<Channel>, mut calls: Calls) {
    while let Some(first) = calls.recv().await {
        let (sender, outgoing) = mpsc::unbounded_channel();
        let mut stream = Stream { sender, next_id: 0, in_flight: HashMap::new() };
        stream.send(first);

        // Serve calls until the stream ends, and then choose the reply for those that are left without one.
        let last_reply = match client.calls(UnboundedReceiverStream::new(outgoing)).await {
            Ok(outcomes) => {
                let reason = stream.serve(outcomes.into_inner(), &mut calls).await;
                Err(Status::unavailable(reason.message()))
            }
            // The member is an etcd. These callers and all later ones make unary calls instead.
            Err(status) if status.code() == Code::Unimplemented => {
                calls.close();
                Ok(None)
            }
            Err(status) => Err(Status::unavailable(status.message())),
        };

        // Calls that are still queued get that reply too, so that after a failure they move to another member at once.
        let queued = std::iter::from_fn(|| calls.try_recv().ok()).map(|(_, reply)| reply);
        for reply in stream.in_flight.into_values().chain(queued) {
            // The caller may have stopped waiting.
            let _ = reply.send(last_reply.clone());
        }
    }
}

/// An open stream.
struct Stream {
    /// Holds no more calls than are in flight.
    sender: mpsc::UnboundedSender<Call>,
    next_id: u64,
    in_flight: HashMap<u64, Reply>,
}

impl Stream {
    /// Forwards calls and their outcomes. Returns why the stream ended.
    async fn serve(&mut self, mut outcomes: tonic::Streaming<Outcome>, calls: &mut Calls) -> Status {
        loop {
            tokio::select! {
                call = calls.recv(), if self.in_flight.len() < MAX_CALLS_IN_FLIGHT => match call {
                    Some(call) => self.send(call),
                    None => return Status::cancelled("the client was dropped"),
                },
                outcome = outcomes.message() => match outcome {
                    Ok(Some(outcome)) => self.deliver(outcome),
                    Ok(None) => return Status::unavailable("the store is shutting down"),
                    Err(status) => return status,
                },
            }
        }
    }

    /// Sends a call, unless its caller has stopped waiting.
    fn send(&mut self, (mut call, reply): (Call, Reply)) {
        if !reply.is_closed() {
            self.next_id += 1;
            call.id = self.next_id;
            self.in_flight.insert(call.id, reply);
            // If this fails, the stream of outcomes fails too.
            let _ = self.sender.send(call);
        }
    }

    fn deliver(&mut self, Outcome { id, code, message, response, .. }: Outcome) {
        if let Some(reply) = self.in_flight.remove(&id) {
            let _ = reply.send(response.map(Some).ok_or_else(|| Status::new(code.into(), message)));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::StreamExt as _;
    use futures::stream::BoxStream;
    use tokio_stream::wrappers::TcpListenerStream;
    use tonic::service::Routes;
    use tower::Layer as _;
    use trireme_proto::etcdserverpb::Compare;
    use trireme_proto::trireme::multiplex::v1::multiplex_server::{Multiplex, MultiplexServer};
    use trireme_telemetry::grpc::ClientTrace;

    use super::*;

    /// Responds to each pair of calls in reverse order. A transaction succeeds if it has no comparisons.
    struct Member;

    #[tonic::async_trait]
    impl Multiplex for Member {
        type CallsStream = BoxStream<'static, Result<Outcome, Status>>;

        async fn calls(
            &self,
            request: tonic::Request<tonic::Streaming<Call>>,
        ) -> Result<tonic::Response<Self::CallsStream>, Status> {
            let calls = request.into_inner().chunks(2).flat_map(|pair| futures::stream::iter(pair.into_iter().rev()));
            let outcomes = calls.map(|call| {
                let (call, mut outcome) = (call?, Outcome::default());
                outcome.id = call.id;
                match (call.quota.as_str(), call.request) {
                    ("break", _) => return Err(Status::internal("the stream broke")),
                    ("", Some(call::Request::Txn(txn))) => {
                        let response = TxnResponse { succeeded: txn.compare.is_empty(), ..TxnResponse::default() };
                        outcome.response = Some(outcome::Response::Txn(response));
                    }
                    _ => outcome.code = Code::ResourceExhausted.into(),
                }
                Ok(outcome)
            });
            Ok(tonic::Response::new(outcomes.boxed()))
        }
    }

    async fn connect(routes: Routes) -> Arc<Multiplexer> {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let server = tonic::transport::Server::builder().add_routes(routes);
        tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
        let channel = Channel::from_shared(url).unwrap().connect_lazy();
        let transport = ClientTrace::new(Hop::Store).layer(channel.clone());
        Multiplexer::start(channel, KvClient::new(transport.clone()), StoreClient::new(transport))
    }

    async fn txn(member: &Arc<Multiplexer>, comparisons: usize, quota: Option<&'static str>) -> Result<bool, Code> {
        let txn = TxnRequest { compare: vec![Compare::default(); comparisons], ..TxnRequest::default() };
        let deadline = Instant::now() + Duration::from_secs(60);
        let result = tokio::time::timeout_at(deadline, member.clone().txn(&txn, quota, deadline)).await.unwrap();
        result.map(|response| response.succeeded).map_err(|status| status.code())
    }

    #[tokio::test]
    async fn each_call_gets_its_own_outcome() {
        let member = connect(Routes::new(MultiplexServer::new(Member))).await;
        assert_eq!(tokio::join!(txn(&member, 0, None), txn(&member, 1, None)), (Ok(true), Ok(false)));
        let results = tokio::join!(txn(&member, 0, Some("fail")), txn(&member, 0, None));
        assert_eq!(results, (Err(Code::ResourceExhausted), Ok(true)));
    }

    #[tokio::test]
    async fn a_broken_stream_fails_its_calls_and_is_reopened() {
        let member = connect(Routes::new(MultiplexServer::new(Member))).await;
        let results = tokio::join!(txn(&member, 0, Some("break")), txn(&member, 0, Some("break")));
        assert_eq!(results, (Err(Code::Unavailable), Err(Code::Unavailable)));
        assert_eq!(tokio::join!(txn(&member, 0, None), txn(&member, 0, None)), (Ok(true), Ok(true)));
    }

    /// These servers have no KV service, so a unary call is recognized by its error. The stream never returns that one.
    #[tokio::test]
    async fn large_transactions_and_members_without_a_stream_get_unary_calls() {
        let member = connect(Routes::new(MultiplexServer::new(Member))).await;
        assert_eq!(txn(&member, MAX_TXN_BYTES, None).await, Err(Code::Unimplemented));

        let member = connect(Routes::default()).await;
        let results = tokio::join!(txn(&member, 0, None), txn(&member, 0, None));
        assert_eq!(results, (Err(Code::Unimplemented), Err(Code::Unimplemented)));
        assert!(member.calls.is_closed());
    }
}
