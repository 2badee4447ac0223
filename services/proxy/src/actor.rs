//! The supervised actor that owns the [`Syncer`]. After a panic, a new one rewrites all rules.

use std::rc::Rc;

use actix::{Actor, AtomicResponse, Context, Handler, Message, WrapFuture as _};
use tokio::sync::Mutex;
use trireme_client::Triggers;
use trireme_service::actor::{self, Address, Limits};

use crate::Error;
use crate::sync::Syncer;

/// Owns the rules.
///
/// The lock is never contended. It only lends the state to a handler's future, which cannot borrow from the actor.
pub(crate) struct SyncActor(Rc<Mutex<Syncer>>);

/// Brings the rules up to date, and returns the number of transactions.
#[derive(Message)]
#[rtype(result = "Result<usize, Error>")]
pub(crate) struct SyncRules {
    /// The triggers of the sync: the causes of the events that led to it.
    pub(crate) triggers: Triggers,
    /// Another process has changed the rules, so all are written again.
    pub(crate) rewrite: bool,
}

/// Returns whether the kernel still has the rules that were written last.
#[derive(Message)]
#[rtype(result = "bool")]
pub(crate) struct VerifyRules;

impl SyncActor {
    /// Starts the actor. `create` runs on its thread, now and after each panic.
    pub(crate) fn spawn(create: impl Fn() -> Syncer + Send + 'static) -> Address<Self> {
        actor::spawn("proxy sync", move || Self(Rc::new(Mutex::new(create()))), Limits::default())
    }
}

impl Actor for SyncActor {
    type Context = Context<Self>;
}

impl Handler<SyncRules> for SyncActor {
    type Result = AtomicResponse<Self, Result<usize, Error>>;

    fn handle(&mut self, SyncRules { triggers, rewrite }: SyncRules, _: &mut Context<Self>) -> Self::Result {
        let syncer = Rc::clone(&self.0);
        let sync = async move {
            let mut syncer = syncer.lock().await;
            if rewrite {
                syncer.force_rewrite();
            }
            syncer.sync(&triggers).await
        };
        AtomicResponse::new(Box::pin(sync.into_actor(self)))
    }
}

impl Handler<VerifyRules> for SyncActor {
    type Result = AtomicResponse<Self, bool>;

    fn handle(&mut self, _: VerifyRules, _: &mut Context<Self>) -> Self::Result {
        let syncer = Rc::clone(&self.0);
        AtomicResponse::new(Box::pin(async move { syncer.lock().await.verify().await }.into_actor(self)))
    }
}
