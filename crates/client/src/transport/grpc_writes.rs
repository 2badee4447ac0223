//! Sends writes on a shared stream, which takes much less CPU time than a unary call each.
//!
//! A stream accepts writes for a second, and ends after their outcomes. The writes therefore follow a renewed
//! certificate, a closing connection and the balancing over API servers almost as soon as unary calls do.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Code, Status};
use trireme_proto::resources::v1 as proto;
use trireme_proto::trireme::writes::v1::{MAX_WRITE_BYTES, MAX_WRITES_IN_FLIGHT, Outcome, Write};
use trireme_telemetry::TraceParent;

use super::grpc_stub::{CALL_TIMEOUT, CallError, Stub};
use super::interface::Request;
use crate::error::Error;

/// How long a stream accepts writes.
const OPEN_TIME: Duration = Duration::from_secs(1);
/// Leaves room for the names, the options and the fence.
const MAX_BODY_BYTES: usize = MAX_WRITE_BYTES / 2;

type SharedStream = Arc<Mutex<Stream>>;

/// The streams of one identity.
pub(super) struct Writes {
    stub: Stub,
    /// A stream must outlive the actor whose write happens to open it.
    runtime: Handle,
    newest: Mutex<Option<SharedStream>>,
}

struct Stream {
    /// Holds at most a write and its cancellation for each entry of `in_flight`. Dropping it ends the stream.
    sender: Option<mpsc::UnboundedSender<Write>>,
    accepts_writes: bool,
    next_id: u64,
    in_flight: HashMap<u64, oneshot::Sender<Result<Outcome, Status>>>,
}

/// Cancels a write whose caller has stopped waiting, as dropping a unary call does.
struct Pending {
    stream: SharedStream,
    id: u64,
    outcome: oneshot::Receiver<Result<Outcome, Status>>,
}

// === impl Writes ===

impl Writes {
    pub(super) fn new(stub: Stub) -> Self {
        Self { stub, runtime: Handle::current(), newest: Mutex::default() }
    }

    /// Heartbeats must not wait behind other writes. The selectors of a `deletecollection` have no bounded size.
    pub(super) fn accepts(request: &Request) -> bool {
        matches!(request.verb, "create" | "update" | "patch" | "delete")
            && request.body.len() + request.name.len() + request.namespace.len() <= MAX_BODY_BYTES
            && !crate::context::is_untraced()
    }

    pub(super) async fn send(
        &self,
        request: proto::Request,
        trace: Option<TraceParent>,
    ) -> Result<proto::Answer, Error> {
        let write = Write {
            traceparent: trace.map(String::from).unwrap_or_default(),
            request: Some(request),
            ..Write::default()
        };
        let mut call = None;
        let mut pending = loop {
            {
                let mut newest = self.newest.lock();
                if let Some(shared) = &*newest {
                    let mut stream = shared.lock();
                    if stream.accepts_writes && stream.in_flight.len() < MAX_WRITES_IN_FLIGHT {
                        break stream.push(shared, write);
                    }
                }
                if let Some(call) = call {
                    let pending = self.open(call, write);
                    *newest = Some(pending.stream.clone());
                    break pending;
                }
            }
            // This may wait for a token, and another write may open a stream meanwhile.
            call = Some(Box::pin(self.stub.request((), None, None)).await?);
        };
        let status = match (&mut pending.outcome).await.unwrap_or_else(|_| Err(ended())) {
            Ok(Outcome { answer: Some(answer), .. }) => return Ok(answer),
            Ok(Outcome { status, .. }) => Status::with_details(Code::Unknown, "the write has no outcome", status),
            // The stream has failed. Whatever its code, that is no rejection of this write.
            Err(status) => return Err(Error::unreachable(&self.stub.endpoint, CallError(status))),
        };
        let error = self.stub.to_error(&status);
        if error.code() == Some(401) {
            // The next stream gets a new token.
            pending.stream.lock().stop_accepting();
        }
        Err(error)
    }

    fn open(&self, call: tonic::Request<()>, first: Write) -> Pending {
        let (sender, writes) = mpsc::unbounded_channel();
        let stream = Arc::new(Mutex::new(Stream {
            sender: Some(sender),
            accepts_writes: true,
            next_id: 0,
            in_flight: HashMap::new(),
        }));
        let pending = stream.lock().push(&stream, first);
        let mut client = self.stub.writes_client();
        self.runtime.spawn(async move {
            let receive = async {
                let mut outcomes =
                    client.submit(call.map(|()| UnboundedReceiverStream::new(writes))).await?.into_inner();
                while let Some(outcome) = outcomes.message().await? {
                    stream.lock().deliver(outcome);
                }
                Ok(())
            };
            let mut receive = std::pin::pin!(receive);
            let result = match tokio::time::timeout(OPEN_TIME, &mut receive).await {
                Ok(result) => result,
                Err(_) => {
                    stream.lock().stop_accepting();
                    tokio::time::timeout(CALL_TIMEOUT, receive).await.unwrap_or_else(|_| Err(timed_out()))
                }
            };
            stream.lock().fail(&result.err().unwrap_or_else(ended));
        });
        pending
    }
}

fn ended() -> Status {
    Status::unavailable("the API server has ended the stream of writes")
}

fn timed_out() -> Status {
    Status::deadline_exceeded("the write timed out")
}

// === impl Stream ===

impl Stream {
    fn push(&mut self, shared: &SharedStream, mut write: Write) -> Pending {
        let (reply, outcome) = oneshot::channel();
        self.next_id += 1;
        self.in_flight.insert(self.next_id, reply);
        write.id = self.next_id;
        self.send(write);
        Pending { stream: shared.clone(), id: self.next_id, outcome }
    }

    fn send(&self, write: Write) {
        if let Some(sender) = &self.sender {
            // If this fails, the stream of outcomes fails too.
            let _ = sender.send(write);
        }
    }

    fn deliver(&mut self, outcome: Outcome) {
        if let Some(reply) = self.in_flight.remove(&outcome.id) {
            let _ = reply.send(Ok(outcome));
        }
        self.end_if_drained();
    }

    fn stop_accepting(&mut self) {
        self.accepts_writes = false;
        self.end_if_drained();
    }

    fn end_if_drained(&mut self) {
        self.sender.take_if(|_| !self.accepts_writes && self.in_flight.is_empty());
    }

    fn fail(&mut self, status: &Status) {
        for (_, reply) in self.in_flight.drain() {
            let _ = reply.send(Err(status.clone()));
        }
        self.stop_accepting();
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        if !self.outcome.is_terminated() {
            let cancellation = Write { id: self.id, ..Write::default() };
            self.stream.lock().send(cancellation);
        }
    }
}
