//! Named background tasks, each with a panic policy.
//!
//! tokio compiles its task machinery four times for each type of future that is spawned. Everything here boxes the
//! future first, so that one copy serves all.

use std::any::Any;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, LocalBoxFuture};
use futures::{FutureExt as _, TryFutureExt as _};
use parking_lot::Mutex;
use tokio::task::{AbortHandle, JoinError, JoinHandle};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::run::panic_message;

type Factory = Box<dyn FnMut() -> BoxFuture<'static, ()> + Send>;

/// Like `tokio::spawn`, for a task that needs no name or supervision, such as one connection's.
pub fn detach(task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    #[inline(never)]
    fn spawn(task: BoxFuture<'static, ()>) -> JoinHandle<()> {
        tokio::spawn(task)
    }
    spawn(Box::pin(task))
}

/// Like `tokio::task::spawn_local`.
pub fn detach_local(task: impl Future<Output = ()> + 'static) -> JoinHandle<()> {
    #[inline(never)]
    fn spawn(task: LocalBoxFuture<'static, ()>) -> JoinHandle<()> {
        tokio::task::spawn_local(task)
    }
    spawn(Box::pin(task))
}

/// Like `tokio::task::spawn_blocking`. The work starts at once.
///
/// # Errors
/// It panicked, or the runtime is shutting down.
pub fn blocking<T, F>(work: F) -> impl Future<Output = Result<T, JoinError>> + use<T, F>
where
    F: FnOnce() -> T + Send + 'static,
    T: Send + 'static,
{
    #[inline(never)]
    fn spawn(work: Box<dyn FnOnce() -> Box<dyn Any + Send> + Send>) -> JoinHandle<Box<dyn Any + Send>> {
        tokio::task::spawn_blocking(work)
    }
    spawn(Box::new(|| Box::new(work()))).map_ok(|output| match output.downcast() {
        Ok(output) => *output,
        Err(_) => unreachable!("the task returns the output of `work`"),
    })
}

/// A task's panic policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnPanic {
    /// Log the panic, and continue without the task.
    Log,
    /// Shut the service down gracefully, with a failure.
    Shutdown,
}

/// The background tasks of a service. Clones share them.
#[derive(Clone, Debug)]
pub struct Tasks {
    tracker: TaskTracker,
    shutdown: CancellationToken,
    running: Arc<Running>,
}

#[derive(Debug, Default)]
struct Running {
    next_id: AtomicU64,
    names: Mutex<BTreeMap<u64, Cow<'static, str>>>,
    failure: Mutex<Option<String>>,
}

impl Tasks {
    /// Creates an empty set, whose tasks are stopped through `shutdown`.
    #[must_use]
    pub fn new(shutdown: CancellationToken) -> Self {
        Self { tracker: TaskTracker::new(), shutdown, running: Arc::default() }
    }

    /// Cancelled when the tasks should exit.
    #[must_use]
    pub fn shutdown(&self) -> &CancellationToken {
        &self.shutdown
    }

    /// Runs `task` on the runtime. It should return soon after [`Tasks::shutdown`] is cancelled.
    pub fn spawn<F>(&self, name: impl Into<Cow<'static, str>>, on_panic: OnPanic, task: F) -> AbortHandle
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.spawn_boxed(name.into(), on_panic, Box::pin(task))
    }

    fn spawn_boxed(&self, name: Cow<'static, str>, on_panic: OnPanic, task: BoxFuture<'static, ()>) -> AbortHandle {
        let tasks = self.clone();
        let entry = Entry::new(&self.running, name.clone());
        let task = async move {
            let _entry = entry;
            if let Err(panic) = AssertUnwindSafe(task).catch_unwind().await {
                tasks.handle_panic(&name, on_panic, &panic_message(&*panic));
            }
        };
        detach(self.tracker.track_future(task)).abort_handle()
    }

    /// Runs `task` until it returns or shutdown begins. The task must be cancel safe.
    pub fn spawn_until_shutdown<F>(&self, name: impl Into<Cow<'static, str>>, on_panic: OnPanic, task: F) -> AbortHandle
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.spawn_boxed_until_shutdown(name.into(), on_panic, Box::pin(task))
    }

    fn spawn_boxed_until_shutdown(
        &self,
        name: Cow<'static, str>,
        on_panic: OnPanic,
        task: BoxFuture<'static, ()>,
    ) -> AbortHandle {
        let shutdown = self.shutdown.clone();
        self.spawn(name, on_panic, async move {
            tokio::select! {
                () = task => {}
                () = shutdown.cancelled() => {}
            }
        })
    }

    /// Runs the future that `factory` creates until it returns or shutdown begins. After a panic it is restarted,
    /// immediately at first and then with a backoff of up to five seconds.
    pub fn supervise<M, F>(&self, name: impl Into<Cow<'static, str>>, mut factory: M) -> AbortHandle
    where
        M: FnMut() -> F + Send + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        self.supervise_boxed(name.into(), Box::new(move || Box::pin(factory())))
    }

    fn supervise_boxed(&self, name: Cow<'static, str>, mut factory: Factory) -> AbortHandle {
        let label = name.clone();
        let tasks = self.clone();
        self.spawn_until_shutdown(name, OnPanic::Shutdown, async move {
            let mut backoff = RestartDelay::new(Duration::from_secs(5));
            loop {
                let started = Instant::now();
                let Err(panic) = AssertUnwindSafe(factory()).catch_unwind().await else { return };
                tasks.handle_panic(&label, OnPanic::Log, &panic_message(&*panic));
                tokio::time::sleep(backoff.next_delay(started.elapsed())).await;
            }
        })
    }

    /// Waits up to `timeout` for all tasks to exit. Returns the names of those still running.
    pub async fn finish(&self, timeout: Duration) -> Vec<String> {
        self.tracker.close();
        if tokio::time::timeout(timeout, self.tracker.wait()).await.is_ok() {
            return Vec::new();
        }
        self.running.names.lock().values().map(|name| name.to_string()).collect()
    }

    /// The failure message, if an essential task panicked.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        self.running.failure.lock().clone()
    }

    fn handle_panic(&self, name: &str, on_panic: OnPanic, message: &str) {
        metrics::counter!("trireme_task_panics_total", "task" => name.to_owned()).increment(1);
        tracing::error!(task = name, "task panicked: {message}");
        if on_panic == OnPanic::Shutdown {
            self.running.failure.lock().get_or_insert_with(|| format!("task {name} panicked: {message}"));
            self.shutdown.cancel();
        }
    }
}

/// Keeps a task in the list of running tasks until dropped.
struct Entry {
    running: Arc<Running>,
    id: u64,
}

impl Entry {
    fn new(running: &Arc<Running>, name: Cow<'static, str>) -> Self {
        let id = running.next_id.fetch_add(1, Ordering::Relaxed);
        running.names.lock().insert(id, name);
        Self { running: Arc::clone(running), id }
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.running.names.lock().remove(&self.id);
    }
}

/// Restart backoff: no delay at first, then doubling from 10 ms. It resets after a minute without a failure.
#[derive(Debug)]
pub(crate) struct RestartDelay {
    max_delay: Duration,
    failures: u32,
}

impl RestartDelay {
    pub(crate) fn new(max_delay: Duration) -> Self {
        Self { max_delay, failures: 0 }
    }

    /// The delay after a run that lasted `uptime`.
    pub(crate) fn next_delay(&mut self, uptime: Duration) -> Duration {
        if uptime >= Duration::from_secs(60) {
            self.failures = 0;
        }
        let delay = match self.failures {
            0 => Duration::ZERO,
            n => crate::backoff::exponential(Duration::from_millis(10), self.max_delay, n - 1),
        };
        self.failures = self.failures.saturating_add(1);
        delay.min(self.max_delay)
    }
}
