//! The actor that decides when the Node's status is synced: periodically, when its inputs change, and after a failure.
//!
//! After a panic it registers the Node again, which preserves the stored conditions' transition times.

use super::register::{Registration, SyncState};
use actix::{Actor, ActorFutureExt as _, AsyncContext as _, Context, Handler, Message, WrapFuture as _};
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use std::future::ready;
use std::sync::Arc;
use std::task::{self, Poll};
use std::time::Duration;
use tokio::time::Instant;
use tokio_stream::wrappers::WatchStream;
use trireme_service::Backoff;
use trireme_service::actor::{self, Address, Limits, Timer};

/// Waiting briefly for the runtime's first status avoids registering as NotReady.
const RUNTIME_GRACE_PERIOD: Duration = Duration::from_millis(300);
const MIN_BACKOFF: Duration = Duration::from_millis(100);

impl Registration {
    /// Registers the Node, then updates its status until cancelled.
    pub(crate) async fn run(self) {
        self.start().await.stopped().await;
    }

    pub(super) async fn start(mut self) -> Address<Updater> {
        self.events.node(false, "Starting", "Starting kubelet.".to_owned());
        let runtime_ready = self.runtime.wait_for(|condition| condition.runtime.is_ok() && condition.network.is_ok());
        if tokio::time::timeout(RUNTIME_GRACE_PERIOD, runtime_ready).await.is_err() {
            tracing::info!("the runtime or its network is not ready yet");
        }
        let registration = Arc::new(self);
        actor::spawn("node status", move || Updater::new(registration.clone()), Limits::default())
    }
}

pub(super) struct Updater {
    registration: Arc<Registration>,
    state: SyncState,
    /// Changes of the runtime's health, the pressure conditions and the devices, and the first relist.
    changes: BoxStream<'static, ()>,
    timer: Timer,
    backoff: Backoff,
}

#[derive(Message)]
#[rtype(result = "()")]
struct SyncStatus;

impl Updater {
    fn new(registration: Arc<Registration>) -> Self {
        let runtime = WatchStream::from_changes(registration.runtime.clone()).map(drop);
        let pressure = WatchStream::from_changes(registration.pressure.clone()).map(drop);
        // A Node that was registered before the first relist is NotReady until the next sync.
        let first_relist = WatchStream::new(registration.last_relist.clone()).filter(|at| ready(at.is_some())).take(1);
        let devices = WatchStream::new(registration.inventory.clone()).map(drop);
        Self {
            state: SyncState::default(),
            changes: stream::select(stream::select(runtime, pressure), stream::select(first_relist.map(drop), devices))
                .fuse()
                .boxed(),
            timer: Timer::default(),
            backoff: Backoff::new(MIN_BACKOFF, registration.config.status_frequency),
            registration,
        }
    }

    fn poll_due(&mut self, cx: &mut task::Context<'_>) -> Poll<SyncStatus> {
        let changed = self.changes.poll_next_unpin(cx) == Poll::Ready(Some(()));
        if changed || self.timer.poll_expired(cx) { Poll::Ready(SyncStatus) } else { Poll::Pending }
    }
}

impl Actor for Updater {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.timer.start(Duration::ZERO);
        actor::poll_inputs(ctx, Self::poll_due);
    }
}

impl Handler<SyncStatus> for Updater {
    type Result = ();

    fn handle(&mut self, _: SyncStatus, ctx: &mut Context<Self>) {
        let (registration, mut state) = (self.registration.clone(), std::mem::take(&mut self.state));
        let sync = async move { (registration.sync(&mut state).await, state) };
        ctx.wait(sync.into_actor(self).map(|(outcome, state), updater, _| {
            updater.state = state;
            let delay = match outcome {
                Ok(()) => {
                    updater.backoff.reset();
                    updater.registration.config.status_frequency
                }
                Err(error) => {
                    tracing::info!(%error, "failed to update the Node's status");
                    updater.backoff.next_delay()
                }
            };
            updater.timer.set(Instant::now().checked_add(delay));
        }));
    }
}
