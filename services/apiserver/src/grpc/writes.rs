//! Serves a stream of writes. Each passes the whole pipeline on its own, from authentication to the audit log.
//!
//! One task runs all writes of a stream. Those that arrived together therefore reach the store together, and no other
//! thread is woken for them. Users' requests do not wait for this task, since the REST endpoint has its own threads.

use std::collections::HashMap;

use futures::future::{AbortHandle, abortable};
use futures::stream::{BoxStream, FuturesUnordered};
use futures::{FutureExt as _, Stream, StreamExt as _};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use trireme_machinery::infallible;
use trireme_machinery::status::Status;
use trireme_proto::trireme::writes::v1::{MAX_WRITES_IN_FLIGHT, Outcome, Write};
use trireme_service::tasks;
use trireme_telemetry::TraceParent;

use super::convert::{self, Caller};
use crate::pipeline::{Completion, Engine};

pub(super) type Outcomes = BoxStream<'static, Result<Outcome, tonic::Status>>;

struct Finished {
    id: u64,
    metadata_only: bool,
    result: Result<Completion, Status>,
}

/// Serves writes until their stream ends. The outcomes end after those of the writes in progress.
pub(super) fn serve(
    engine: Engine,
    caller: Caller,
    writes: impl Stream<Item = Result<Write, tonic::Status>> + Send + 'static,
) -> Outcomes {
    let (sender, finished) = mpsc::channel(MAX_WRITES_IN_FLIGHT);
    // In a task, so that a client that does not read cannot suspend writes that hold concurrency slots.
    tasks::detach(async move {
        tokio::select! {
            biased;
            () = sender.closed() => {}
            result = run(&engine, &caller, writes, &sender) => if let Err(error) = result {
                let _ = sender.send(Err(error)).await;
            },
        }
    });
    // An object is copied only once the connection has room for it.
    ReceiverStream::new(finished).map(|finished| finished.map(outcome)).boxed()
}

async fn run(
    engine: &Engine,
    caller: &Caller,
    writes: impl Stream<Item = Result<Write, tonic::Status>>,
    finished: &mpsc::Sender<Result<Finished, tonic::Status>>,
) -> Result<(), tonic::Status> {
    let mut writes = std::pin::pin!(writes.fuse());
    let mut running = FuturesUnordered::new();
    let mut cancellers = HashMap::new();
    loop {
        let Write { id, traceparent, request, .. } = tokio::select! {
            biased;
            Some(write) = writes.next() => write?,
            Some(id) = running.next() => {
                cancellers.remove(&id);
                continue;
            }
            else => return Ok(()),
        };
        let Some(message) = request else {
            cancellers.get(&id).into_iter().for_each(AbortHandle::abort);
            continue;
        };
        let too_many = |_| tonic::Status::aborted(format!("more than {MAX_WRITES_IN_FLIGHT} writes are in flight"));
        let slot = finished.try_reserve().map_err(too_many)?;
        let metadata_only = message.metadata_only;
        // Allocating first lets the compiler build this large future in place.
        let write = Box::write(Box::new_uninit(), async move {
            let mut request = caller.build_request(message)?;
            if !request.info.is_mutating() {
                return Err(Status::bad_request("only writes may use this stream"));
            }
            request.traceparent = TraceParent::parse(&traceparent);
            engine.serve_catching_panics(&request).await
        });
        let (write, canceller) = abortable(Box::into_pin(write));
        cancellers.insert(id, canceller);
        running.push(write.map(move |result| {
            let result = result.unwrap_or_else(|_| Err(Status::timeout("the write was cancelled", 0)));
            slot.send(Ok(Finished { id, metadata_only, result }));
            id
        }));
    }
}

fn outcome(Finished { id, metadata_only, result }: Finished) -> Outcome {
    let mut outcome = Outcome { id, ..Outcome::default() };
    match result.and_then(|completion| convert::answer(completion, metadata_only)) {
        Ok(answer) => outcome.answer = Some(answer),
        Err(status) => outcome.status = infallible::to_vec(&status).into(),
    }
    outcome
}
