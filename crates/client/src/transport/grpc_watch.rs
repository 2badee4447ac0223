//! Multiplexes a client's watches on one stream.
//!
//! One task opens the stream on demand and reopens it with backoff. When the stream breaks or the task panics, every
//! watch fails, and its informer resumes from the last revision that it saw. The task never waits for a reader, so that
//! no watch can block another.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;
use tonic::Streaming;
use trireme_machinery::status::Status;
use trireme_proto::resources::v1 as proto;
use trireme_proto::resources::v1::watch_event::Type;
use trireme_proto::resources::v1::watch_request::{Close, Open, Progress, Request as WatchCommand};
use trireme_service::backoff::Backoff;
use trireme_service::tasks::Tasks;

use super::grpc_stub::{Stub, decode_cause, status_to_error};
use super::interface::{self, RawEvent, RawObject, WatchStream};
use crate::error::Error;

/// The events buffered for a slow reader. Beyond that its watch is closed, as the server closes a slow watcher's.
const BUFFERED_EVENTS: usize = 8192;
/// The capacity of the command queue. When it is full, an open waits, a progress request is repeated later, and a close
/// is left to [`SWEEP_INTERVAL`].
const COMMAND_CAPACITY: usize = 256;
/// The requests buffered for the server. When that is full, the stream is considered dead.
const REQUEST_CAPACITY: usize = 1024;
/// How often watches without a listener are closed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(30);

type Listener = mpsc::Sender<Result<RawEvent, Error>>;

#[derive(Debug)]
enum Command {
    Open { id: u64, selection: Box<proto::Request>, listener: Listener },
    Close { id: u64 },
    Progress { id: u64 },
}

/// A handle to the task that owns the stream.
#[derive(Debug)]
pub(super) struct Watches {
    commands: mpsc::Sender<Command>,
    next_id: std::sync::atomic::AtomicU64,
}

/// An open watch; dropping it closes the watch.
#[derive(Debug)]
struct WatchHandle {
    id: u64,
    commands: mpsc::Sender<Command>,
}

impl interface::ProgressRequester for WatchHandle {
    fn request(&self) -> bool {
        self.commands.try_send(Command::Progress { id: self.id }).is_ok()
    }
}

impl Drop for WatchHandle {
    fn drop(&mut self) {
        let _ = self.commands.try_send(Command::Close { id: self.id });
    }
}

impl Watches {
    /// Starts the task, which exits when this handle and every watch are dropped.
    pub(super) fn start(stub: Stub) -> Self {
        let (commands, receiver) = mpsc::channel(COMMAND_CAPACITY);
        let receiver = Arc::new(tokio::sync::Mutex::new(receiver));
        // The client may run outside a service, so it has its own tasks.
        Tasks::new(CancellationToken::new()).supervise("watches", move || {
            let (stub, receiver) = (stub.clone(), receiver.clone());
            async move { Multiplexer { stub, listeners: Listeners::default() }.run(&mut *receiver.lock().await).await }
        });
        Self { commands, next_id: std::sync::atomic::AtomicU64::new(1) }
    }

    /// Opens a watch. A failure arrives as its first event.
    pub(super) async fn open(&self, selection: proto::Request) -> WatchStream {
        let id = self.next_id.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        let (listener, events) = mpsc::channel(BUFFERED_EVENTS);
        // If the task has exited, the listener is dropped, which ends the stream.
        let _ = self.commands.send(Command::Open { id, selection: Box::new(selection), listener }).await;
        let handle = WatchHandle { id, commands: self.commands.clone() };
        WatchStream { events, progress: Some(Box::new(handle)), _guard: None }
    }
}

struct Multiplexer {
    stub: Stub,
    listeners: Listeners,
}

/// The receivers of the open watches, by ID.
#[derive(Default)]
struct Listeners(HashMap<u64, Listener>);

enum StreamEnd {
    Broken(Error),
    ClientDropped,
}

impl Multiplexer {
    async fn run(mut self, commands: &mut mpsc::Receiver<Command>) {
        let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
        while let Some(first) = commands.recv().await {
            // A close or a progress request for an earlier stream's watch is obsolete.
            if !matches!(first, Command::Open { .. }) {
                continue;
            }
            let (requests, receiver) = mpsc::channel(REQUEST_CAPACITY);
            // The channel has room for every queued command.
            let _ = self.listeners.handle(first, &requests);
            match self.stub.open_watches(receiver).await {
                Ok(events) => {
                    backoff.reset();
                    match self.serve(events, &requests, commands).await {
                        StreamEnd::Broken(error) => {
                            tracing::info!(%error, watches = self.listeners.0.len(), "the watch stream failed; reconnecting");
                            self.listeners.fail_all(&error);
                        }
                        StreamEnd::ClientDropped => return,
                    }
                }
                Err(error) => {
                    // The watches that were opened meanwhile depend on the same server.
                    while let Ok(command) = commands.try_recv() {
                        let _ = self.listeners.handle(command, &requests);
                    }
                    tracing::info!(%error, "failed to open the watch stream");
                    self.listeners.fail_all(&error);
                    tokio::time::sleep(backoff.next_delay()).await;
                }
            }
        }
    }

    async fn serve(
        &mut self,
        mut events: Streaming<proto::WatchEvent>,
        requests: &mpsc::Sender<proto::WatchRequest>,
        commands: &mut mpsc::Receiver<Command>,
    ) -> StreamEnd {
        let mut sweep = tokio::time::interval(SWEEP_INTERVAL);
        sweep.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                command = commands.recv() => match command {
                    Some(command) => if let Err(error) = self.listeners.handle(command, requests) {
                        return StreamEnd::Broken(error);
                    },
                    None => return StreamEnd::ClientDropped,
                },
                event = events.message() => match event {
                    Ok(Some(event)) => if let Err(error) = self.listeners.deliver(event, requests) {
                        return StreamEnd::Broken(error);
                    },
                    Ok(None) => return StreamEnd::Broken(Error::disconnected("the server closed it")),
                    Err(status) => return StreamEnd::Broken(status_to_error("the watch stream", &status)),
                },
                _ = sweep.tick() => if let Err(error) = self.listeners.sweep(requests) {
                    return StreamEnd::Broken(error);
                },
            }
        }
    }
}

impl Listeners {
    /// Closes the watches without a listener.
    fn sweep(&mut self, requests: &mpsc::Sender<proto::WatchRequest>) -> Result<(), Error> {
        let closed: Vec<u64> = self.0.iter().filter(|(_, l)| l.is_closed()).map(|(id, _)| *id).collect();
        closed.into_iter().try_for_each(|id| self.handle(Command::Close { id }, requests))
    }

    fn handle(&mut self, command: Command, requests: &mpsc::Sender<proto::WatchRequest>) -> Result<(), Error> {
        let watch_command = match command {
            Command::Open { id, selection, listener } => {
                self.0.insert(id, listener);
                WatchCommand::Open(Open { id, selection: Some(*selection) })
            }
            Command::Close { id } => {
                if self.0.remove(&id).is_none() {
                    return Ok(());
                }
                WatchCommand::Close(Close { id })
            }
            Command::Progress { id } => WatchCommand::Progress(Progress { id }),
        };
        match requests.try_send(proto::WatchRequest { request: Some(watch_command) }) {
            Err(mpsc::error::TrySendError::Full(_)) => Err(Error::disconnected("the server is not reading requests")),
            // A stream that broke is noticed by its reader.
            Ok(()) | Err(mpsc::error::TrySendError::Closed(_)) => Ok(()),
        }
    }

    fn deliver(&mut self, event: proto::WatchEvent, requests: &mpsc::Sender<proto::WatchRequest>) -> Result<(), Error> {
        let id = event.id;
        let Some(listener) = self.0.get(&id) else { return Ok(()) };
        let object = |event: proto::WatchEvent| RawObject {
            object: event.object,
            revision: event.revision,
            cause: decode_cause(event.cause),
        };
        let message = match event.r#type() {
            Type::Added => Ok(RawEvent::Added(object(event))),
            Type::Modified => Ok(RawEvent::Modified(object(event))),
            Type::Deleted => Ok(RawEvent::Deleted(object(event))),
            Type::Bookmark => Ok(RawEvent::Bookmark(event.revision)),
            Type::Progress => Ok(RawEvent::Progress(event.revision)),
            Type::Error => Err(match serde_json::from_slice::<Status>(&event.object) {
                Ok(status) => status.into(),
                Err(error) => Error::decode("watch error", error),
            }),
            Type::Closed => {
                self.0.remove(&id);
                return Ok(());
            }
            Type::Unknown => return Ok(()),
        };
        let is_last = message.is_err();
        let is_delivered = listener.try_send(message).is_ok();
        if is_last {
            self.0.remove(&id);
        } else if !is_delivered {
            // A slow reader gets the buffered events and then the end of its watch, and resumes from there.
            self.handle(Command::Close { id }, requests)?;
        }
        Ok(())
    }

    fn fail_all(&mut self, error: &Error) {
        for (_, listener) in self.0.drain() {
            let _ = listener.try_send(Err(error.clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn progress(id: u64, revision: i64) -> proto::WatchEvent {
        proto::WatchEvent { id, revision, r#type: Type::Progress.into(), ..Default::default() }
    }

    #[test]
    fn a_watch_that_is_not_read_is_closed_and_blocks_no_other() {
        let (requests, mut sent) = mpsc::channel(REQUEST_CAPACITY);
        let mut listeners = Listeners::default();
        let [mut slow, dropped, mut other] = [1, 2, 3].map(|id| {
            let (listener, events) = mpsc::channel(1);
            listeners.handle(Command::Open { id, selection: Box::default(), listener }, &requests).unwrap();
            assert!(matches!(sent.try_recv().unwrap().request, Some(WatchCommand::Open(_))));
            events
        });
        drop(dropped);

        for event in [progress(1, 10), progress(1, 11), progress(2, 11), progress(3, 12)] {
            listeners.deliver(event, &requests).unwrap();
        }

        assert!(matches!(other.try_recv(), Ok(Ok(RawEvent::Progress(12)))));
        for id in [1, 2] {
            assert_eq!(sent.try_recv().unwrap().request, Some(WatchCommand::Close(Close { id })));
        }
        // No later event may follow the one that was dropped.
        assert!(matches!(slow.try_recv(), Ok(Ok(RawEvent::Progress(10)))));
        listeners.deliver(progress(1, 13), &requests).unwrap();
        assert_eq!(slow.try_recv().unwrap_err(), mpsc::error::TryRecvError::Disconnected);
    }
}
