//! The threads that actors run on: one for each core, assigned round-robin, and one for heartbeats. Each is started on
//! first use.

use std::num::NonZero;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{LazyLock, OnceLock};

use tokio::sync::mpsc;
use tokio::task::LocalSet;

type Job = Box<dyn FnOnce() + Send>;

static THREADS: LazyLock<Vec<OnceLock<mpsc::UnboundedSender<Job>>>> = LazyLock::new(|| {
    let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
    (0..cores).map(|_| OnceLock::new()).collect()
});

static HEARTBEAT_THREAD: OnceLock<mpsc::UnboundedSender<Job>> = OnceLock::new();

/// The threads on which an actor may run.
#[derive(Clone, Copy)]
pub(super) enum Pool {
    Shared,
    Heartbeats,
}

/// Creates a future on the pool's next thread and runs it there, so that it need not be `Send`.
pub(super) fn spawn<F: Future<Output = ()> + 'static>(pool: Pool, create: impl FnOnce() -> F + Send + 'static) {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    let thread = match pool {
        Pool::Shared => {
            let index = NEXT.fetch_add(1, Ordering::Relaxed) % THREADS.len();
            THREADS[index].get_or_init(|| start(format!("actors-{index}")))
        }
        Pool::Heartbeats => HEARTBEAT_THREAD.get_or_init(|| start("heartbeats".to_owned())),
    };
    // This fails only if the thread could not start. That was logged, and the actor's address reports it as stopped.
    let _ = thread.send(Box::new(move || {
        crate::tasks::detach_local(create());
    }));
}

fn start(name: String) -> mpsc::UnboundedSender<Job> {
    let (sender, jobs) = mpsc::unbounded_channel();
    let thread = std::thread::Builder::new().name(name).stack_size(crate::stack::SIZE);
    if let Err(error) = thread.spawn(move || run(jobs)) {
        tracing::error!(%error, "failed to spawn an actor thread");
    }
    sender
}

fn run(mut jobs: mpsc::UnboundedReceiver<Job>) {
    match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => LocalSet::new().block_on(&runtime, async move {
            while let Some(job) = jobs.recv().await {
                job();
            }
        }),
        Err(error) => tracing::error!(%error, "failed to create the actor runtime"),
    }
}
