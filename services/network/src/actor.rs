//! The supervised actor that owns a reconciler's state.

use std::rc::Rc;

use actix::{Actor, AtomicResponse, Context, Handler, Message, WrapFuture as _};
use tokio::sync::Mutex;
use trireme_service::actor::{self, Address, Limits};

use crate::Error;

/// Level-triggered work on the node: a new instance converges from any request.
pub(crate) trait Reconciler: 'static {
    /// The input of one pass.
    type Request: Send + 'static;
    /// The result of one pass.
    type Response: Send + 'static;

    /// Runs one pass.
    fn reconcile(&mut self, request: Self::Request) -> impl Future<Output = Result<Self::Response, Error>>;
}

/// The address of a reconciler. It handles one request at a time, and is recreated after a panic.
pub(crate) struct Handle<R: Reconciler>(Address<ReconcilerActor<R>>);

impl<R: Reconciler> Handle<R> {
    /// Starts the actor. `create` runs on its thread, now and after each panic.
    pub(crate) fn spawn(name: &str, create: impl Fn() -> R + Send + 'static) -> Self {
        Self(actor::spawn(name, move || ReconcilerActor(Rc::new(Mutex::new(create()))), Limits::default()))
    }

    /// Runs one pass.
    ///
    /// # Errors
    /// The pass failed or panicked.
    pub(crate) async fn reconcile(&self, request: R::Request) -> anyhow::Result<R::Response> {
        Ok(self.0.send(Reconcile::<R>(request)).await??)
    }

    /// Makes the actor panic, and waits until it has been recreated. For tests.
    #[cfg(test)]
    pub(crate) async fn inject_panic(&self) {
        self.0.inject_panic().await;
    }
}

/// The lock is never contended. It only lends the state to a handler's future, which cannot borrow from the actor.
struct ReconcilerActor<R>(Rc<Mutex<R>>);

struct Reconcile<R: Reconciler>(R::Request);

impl<R: Reconciler> Message for Reconcile<R> {
    type Result = Result<R::Response, Error>;
}

impl<R: Reconciler> Actor for ReconcilerActor<R> {
    type Context = Context<Self>;
}

impl<R: Reconciler> Handler<Reconcile<R>> for ReconcilerActor<R> {
    type Result = AtomicResponse<Self, Result<R::Response, Error>>;

    fn handle(&mut self, Reconcile(request): Reconcile<R>, _: &mut Context<Self>) -> Self::Result {
        let state = Rc::clone(&self.0);
        AtomicResponse::new(Box::pin(async move { state.lock().await.reconcile(request).await }.into_actor(self)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Counts its requests, and panics on demand.
    struct Counter(u32);

    impl Reconciler for Counter {
        type Request = bool;
        type Response = u32;

        async fn reconcile(&mut self, should_panic: bool) -> Result<u32, Error> {
            tokio::task::yield_now().await;
            assert!(!should_panic, "requested by the test");
            self.0 += 1;
            Ok(self.0)
        }
    }

    #[tokio::test]
    async fn a_panic_fails_one_request_and_resets_the_state() {
        let counter = Handle::spawn("counter", || Counter(0));
        assert_eq!((counter.reconcile(false).await.unwrap(), counter.reconcile(false).await.unwrap()), (1, 2));
        assert!(counter.reconcile(true).await.is_err());
        assert_eq!(counter.reconcile(false).await.unwrap(), 1);
    }
}
