//! Links between actors and the tokio runtime that started them.
//!
//! Actors share a few threads, so they leave requests and decoding to that runtime.

use actix::{Actor, Context};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::runtime::Handle;
use tokio_util::task::AbortOnDropHandle;
use trireme_service::actor::Address;

/// Starts `future` as a task on `runtime`. Dropping the result aborts the task, and a panic in it becomes a panic of
/// the actor that awaits it.
pub(crate) fn offload<F>(runtime: &Handle, future: F) -> BoxFuture<'static, F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send,
{
    let task = AbortOnDropHandle::new(runtime.spawn(future.boxed()));
    async move {
        match task.await {
            Ok(output) => output,
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            // The runtime is shutting down.
            Err(_) => std::future::pending().await,
        }
    }
    .boxed()
}

/// Stops an actor when dropped, even if other addresses of it remain.
pub(crate) struct StopOnDrop<A: Actor<Context = Context<A>>>(pub(crate) Address<A>);

impl<A: Actor<Context = Context<A>>> std::ops::Deref for StopOnDrop<A> {
    type Target = Address<A>;

    fn deref(&self) -> &Address<A> {
        &self.0
    }
}

impl<A: Actor<Context = Context<A>>> Drop for StopOnDrop<A> {
    fn drop(&mut self) {
        self.0.stop();
    }
}
