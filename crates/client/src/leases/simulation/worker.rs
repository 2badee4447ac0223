//! A simulated worker: the production lease manager and a controller, in a process that can freeze.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures::future::join;
use parking_lot::Mutex;
use rand::RngExt as _;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::store::Connection;
use crate::key::ObjectKey;
use crate::leases::manager::LeaseManager;
use crate::leases::protocol::{Protocol, Trigger};
use crate::leases::{Settings, ShardLease};

/// The default lease duration.
pub(super) const DURATION: Duration = Duration::from_secs(10);
pub(super) const SPLIT_THRESHOLD: u64 = 100;
const KEYS: usize = 24;
const NAMESPACES: usize = 8;

/// Freezes and resumes a process, which cannot detect that it was frozen.
#[derive(Debug, Clone, Default)]
pub(super) struct FreezeSwitch(Arc<Mutex<(bool, Option<Waker>)>>);

impl FreezeSwitch {
    pub(super) fn set(&self, frozen: bool) {
        let mut state = self.0.lock();
        state.0 = frozen;
        if let Some(waker) = state.1.take().filter(|_| !frozen) {
            waker.wake();
        }
    }

    pub(super) fn is_frozen(&self) -> bool {
        self.0.lock().0
    }
}

/// A process that can freeze.
struct Freezable<F> {
    process: Pin<Box<F>>,
    freeze: FreezeSwitch,
}

impl<F: Future> Future for Freezable<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let mut state = self.freeze.0.lock();
        if state.0 {
            state.1 = Some(context.waker().clone());
            return Poll::Pending;
        }
        drop(state);
        self.process.as_mut().poll(context)
    }
}

/// A worker's process.
pub(super) struct Worker {
    pub(super) lease: ShardLease,
    pub(super) connection: Connection,
    pub(super) freeze: FreezeSwitch,
    pub(super) shutdown: CancellationToken,
    pub(super) process: JoinHandle<()>,
    /// When the worker last became healthy.
    pub(super) healthy_since: Instant,
}

impl Worker {
    pub(super) fn start(index: usize, shards: u32, connection: Connection) -> Self {
        let settings = Settings::sharded("test", shards, "").duration(DURATION).split_threshold(SPLIT_THRESHOLD);
        let identity: Arc<str> = format!("w_{index}").into();
        let shutdown = CancellationToken::new();
        let (lease, shared) = ShardLease::new(&settings, identity.clone(), shards, &shutdown);
        let manager = LeaseManager::new(connection.clone(), &settings, identity, shared);
        let work = shutdown.clone().run_until_cancelled_owned(run_controllers(lease.clone(), connection.clone()));
        let freeze = FreezeSwitch::default();
        let process = Freezable { process: Box::pin(join(run(manager), work)), freeze: freeze.clone() };
        let process = tokio::spawn(async move {
            process.await;
        });
        Self { lease, connection, freeze, shutdown, process, healthy_since: Instant::now() }
    }

    pub(super) fn is_healthy(&self) -> bool {
        !self.freeze.is_frozen()
            && !*self.connection.faulty.lock()
            && !self.shutdown.is_cancelled()
            && !self.process.is_finished()
    }
}

/// Takes the same steps as the lease actor, whose thread has no paused clock.
pub(super) async fn run(mut protocol: impl Protocol) {
    let mut trigger = Trigger::Poll;
    loop {
        protocol.step(trigger).await;
        if trigger == Trigger::Shutdown {
            return;
        }
        trigger = protocol.next_trigger().await;
    }
}

/// Simulates controllers, which write keys in the held shards.
async fn run_controllers(lease: ShardLease, connection: Connection) {
    for operation in 1.. {
        let (delay_millis, key, work_millis) = {
            let mut rng = connection.rng.lock();
            // Some operations outlast a handover's timeout.
            let work_millis = if rng.random_bool(0.1) { 4000 } else { 20 };
            (rng.random_range(100..1500), rng.random_range(0..KEYS), rng.random_range(0..work_millis))
        };
        sleep(Duration::from_millis(delay_millis)).await;
        let Some(guard) = lease.enter_key(&ObjectKey::new(format!("team-{}", key % NAMESPACES), format!("web-{key}")))
        else {
            continue;
        };
        let write = async {
            sleep(Duration::from_millis(work_millis)).await;
            connection.write(key, &guard, operation).await
        };
        let written = tokio::select! {
            biased;
            written = write => written,
            () = guard.lost() => continue,
        };
        if written.is_err() {
            lease.report_fenced_write();
        }
    }
}
