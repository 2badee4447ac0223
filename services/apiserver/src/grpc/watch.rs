//! Multiplexes many watches on one gRPC stream. Each is a *selection*: a resource with its namespace and selectors.

use std::panic::AssertUnwindSafe;

use bytes::Bytes;
use futures::future::{Fuse, FusedFuture as _};
use futures::{FutureExt as _, StreamExt as _};
use prost::Message as _;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};
use trireme_machinery::status::Status;
use trireme_proto::resources::v1 as api;
use trireme_proto::resources::v1::watch_event::Type;
use trireme_proto::resources::v1::watch_request::Request as WatchCommand;
use trireme_service::tasks;

use super::convert::{self, Caller};
use super::selections::{ProgressRequests, Selections};
use crate::cache::Change;
use crate::pipeline::{ApiResponse, Engine, WatchItem, Watcher};
use crate::storage::read_index::ReadIndex;
use crate::types::context::DEFAULT_TIMEOUT;

/// The maximum number of events queued for the connection.
const MAX_QUEUED_EVENTS: usize = 64;
/// The maximum size of a selection, which consists of names and selectors.
const MAX_SELECTION_BYTES: usize = 64 << 10;
/// The maximum number of concurrent selections per stream: more than a worker needs for every kind in every shard.
const MAX_SELECTIONS: usize = 16_384;

pub(super) type Events = mpsc::Receiver<Result<api::WatchEvent, tonic::Status>>;
type EventSender = mpsc::Sender<Result<api::WatchEvent, tonic::Status>>;

/// Serves a stream of selections until the client ends it.
pub(super) fn serve(engine: Engine, caller: Caller, mut requests: tonic::Streaming<api::WatchRequest>) -> Events {
    let (out, events) = mpsc::channel(MAX_QUEUED_EVENTS);
    tasks::detach(async move {
        let mut selections = Selections::new(MAX_SELECTIONS);
        loop {
            let message = tokio::select! {
                message = requests.next() => message,
                () = out.closed() => return,
            };
            let Some(Ok(message)) = message else { return };
            match message.request {
                Some(WatchCommand::Open(open)) => {
                    let (id, selection) = (open.id, open.selection.unwrap_or_default());
                    if selection.encoded_len() > MAX_SELECTION_BYTES || !selection.body.is_empty() {
                        selections.close(id);
                        reject(
                            &out,
                            id,
                            &Status::request_entity_too_large(format!(
                                "limit is {MAX_SELECTION_BYTES}, without a body"
                            )),
                        )
                        .await;
                        continue;
                    }
                    // A client that does not read responses cannot open more selections. Otherwise each rejection would
                    // wait in memory with its request.
                    drop(out.reserve().await);
                    let work = |progress_requests| {
                        let work = run_selection(
                            engine.clone(),
                            caller.clone(),
                            id,
                            selection,
                            progress_requests,
                            out.clone(),
                        );
                        catch_panic(work, id, out.clone())
                    };
                    if let Err(rejection) = selections.open(id, work) {
                        reject(&out, id, &rejection).await;
                    }
                }
                Some(WatchCommand::Close(close)) => selections.close(close.id),
                Some(WatchCommand::Progress(progress)) => selections.request_progress(progress.id),
                None => {}
            }
        }
    });
    events
}

/// Ends a selection that panics with an error, so that its client does not wait for events forever.
async fn catch_panic(work: impl Future<Output = ()>, id: u64, out: EventSender) {
    if AssertUnwindSafe(work).catch_unwind().await.is_err() {
        // The panic's own message is in the log.
        tracing::error!(id, "watch panicked");
        reject(&out, id, &Status::internal("This watch caused apiserver to panic. Look in the logs for details."))
            .await;
    }
}

/// Opens one selection and forwards its events until it ends.
async fn run_selection(
    engine: Engine,
    caller: Caller,
    id: u64,
    mut selection: api::Request,
    progress_requests: ProgressRequests,
    out: EventSender,
) {
    selection.verb = "watch".to_owned();
    let metadata_only = selection.metadata_only;
    let request = match caller.build_request(selection) {
        Ok(request) => request,
        Err(rejection) => return reject(&out, id, &rejection).await,
    };
    // Boxed, so that a watch waiting for events does not retain the memory needed to open it.
    let watcher = match Box::pin(engine.serve(&request)).await.outcome {
        Ok(ApiResponse::Watch(watcher)) => *watcher,
        Ok(_) => return reject(&out, id, &Status::internal("not a watch")).await,
        Err(rejection) => return reject(&out, id, &rejection).await,
    };
    let event = |watcher: &Watcher, item: &WatchItem| event(watcher, id, item, metadata_only);
    let notify_closed = forward_events(&engine.read_index, watcher, event, progress_requests, &out).await;
    if notify_closed {
        let closed = api::WatchEvent { id, r#type: Type::Closed.into(), ..api::WatchEvent::default() };
        let _ = out.send(Ok(closed)).await;
    }
}

async fn reject(out: &EventSender, id: u64, rejection: &Status) {
    let _ = out.send(Ok(error_event(id, rejection))).await;
}

/// Forwards events. Returns whether the client should be notified that the watch ended.
///
/// One read of the store's revision serves all progress requests that arrived before it, and events continue meanwhile.
async fn forward_events(
    read_index: &ReadIndex,
    mut watcher: Watcher,
    event: impl Fn(&Watcher, &WatchItem) -> api::WatchEvent,
    mut progress_requests: ProgressRequests,
    out: &EventSender,
) -> bool {
    let mut served = 0;
    let mut read = std::pin::pin!(Fuse::terminated());
    loop {
        let requested = *progress_requests.borrow();
        if requested > served && read.is_terminated() && !watcher.has_progress_requests() {
            let count = requested - std::mem::replace(&mut served, requested);
            // Linearizable as of these requests, because it starts after they arrived.
            let revision = read_index.get(Instant::now() + DEFAULT_TIMEOUT);
            read.set(revision.map(move |revision| (revision, count)).boxed().fuse());
        }
        let item = tokio::select! {
            item = watcher.next() => item,
            changed = progress_requests.changed() => match changed {
                Ok(()) => continue,
                Err(_) => return true,
            },
            (revision, count) = &mut read => match revision {
                Ok(revision) => {
                    watcher.request_progress(revision, count);
                    continue;
                }
                Err(reason) => Some(WatchItem::Error(Box::new(reason.status()))),
            },
        };
        let Some(item) = item else { return true };
        let is_last = matches!(item, WatchItem::Error(_));
        // Encode only once there is capacity. Until then all selections share the object.
        let permit = match timeout_at(watcher.stall_deadline(), out.reserve()).await {
            Ok(Ok(permit)) => permit,
            Ok(Err(_)) => return false,
            // The client is not reading, and the watch has timed out.
            Err(_) => return true,
        };
        permit.send(Ok(event(&watcher, &item)));
        if is_last {
            return false;
        }
    }
}

fn event(watcher: &Watcher, id: u64, item: &WatchItem, metadata_only: bool) -> api::WatchEvent {
    let empty_event =
        |kind: Type, revision: i64| api::WatchEvent { id, r#type: kind.into(), revision, ..api::WatchEvent::default() };
    match item {
        WatchItem::Event(change, stored) => {
            let kind = match change {
                Change::Added => Type::Added,
                Change::Modified => Type::Modified,
                Change::Deleted => Type::Deleted,
            };
            let api::Item { object, revision, cause } = convert::item(&watcher.kind, stored, metadata_only);
            api::WatchEvent { id, r#type: kind.into(), object, revision, cause }
        }
        WatchItem::Bookmark(revision, initial) => {
            let object = if *initial { Bytes::from_static(INITIAL_EVENTS_END) } else { Bytes::new() };
            api::WatchEvent { object, ..empty_event(Type::Bookmark, *revision) }
        }
        WatchItem::Progress(revision) => empty_event(Type::Progress, *revision),
        WatchItem::Error(status) => error_event(id, status),
    }
}

/// The object of the bookmark that follows the initial events.
const INITIAL_EVENTS_END: &[u8] = br#"{"metadata":{"annotations":{"k8s.io/initial-events-end":"true"}}}"#;

fn error_event(id: u64, status: &Status) -> api::WatchEvent {
    let object = trireme_machinery::infallible::to_vec(status).into();
    api::WatchEvent { id, r#type: Type::Error.into(), object, ..api::WatchEvent::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn panicking_selection_reports_an_error() {
        let (out, mut events) = mpsc::channel(1);
        catch_panic(async { panic!("test panic") }, 7, out).await;
        let event = events.recv().await.unwrap().unwrap();
        assert_eq!((event.id, event.r#type()), (7, Type::Error));
        let status: Status = serde_json::from_slice(&event.object).unwrap();
        assert_eq!(status.code(), 500);
    }
}
