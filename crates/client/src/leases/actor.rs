//! The supervised actor that owns a worker's leases.
//!
//! When it panics, all work pauses. The next actor keeps the worker's identity and acquires its shards again in new
//! epochs, without waiting for an expiry.

use std::sync::atomic::{AtomicBool, Ordering};

use actix::{Actor, ActorContext as _, ActorFutureExt as _, AsyncContext as _, Context, Handler, WrapFuture as _};
use tokio::runtime::Handle;
use trireme_service::actor::{self, Address};

use super::protocol::{Protocol, Shared, Trigger};
use crate::context::untraced;
use crate::runtime::offload;

pub(super) struct LeaseActor {
    /// Lent to the task of a step, during which the actor handles no message.
    protocol: Option<Box<dyn Protocol>>,
    shared: Shared,
    runtime: Handle,
}

impl LeaseActor {
    /// Starts the actor. The second argument of `create` is whether it is being restarted.
    pub(super) fn spawn(
        group: &str,
        shared: Shared,
        create: impl Fn(Shared, bool) -> Box<dyn Protocol> + Send + 'static,
    ) -> Address<Self> {
        let (runtime, started) = (Handle::current(), AtomicBool::new(false));
        let factory = move || {
            let protocol = create(shared.clone(), started.swap(true, Ordering::Relaxed));
            Self { protocol: Some(protocol), shared: shared.clone(), runtime: runtime.clone() }
        };
        actor::spawn_heartbeat(format!("lease {group}"), factory)
    }

    fn step_finished(&mut self, protocol: Box<dyn Protocol>, context: &mut Context<Self>) {
        context.add_message_stream(futures::stream::once(protocol.next_trigger()));
        self.protocol = Some(protocol);
    }
}

impl Actor for LeaseActor {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Context<Self>) {
        context.notify(Trigger::Poll);
    }
}

impl Handler<Trigger> for LeaseActor {
    type Result = ();

    fn handle(&mut self, trigger: Trigger, context: &mut Context<Self>) {
        let Some(mut protocol) = self.protocol.take() else { return };
        let step = untraced(async move {
            protocol.step(trigger).await;
            protocol
        });
        let step = offload(&self.runtime, step).into_actor(self);
        context.wait(step.map(move |protocol, actor, context| match trigger {
            Trigger::Shutdown => context.stop(),
            Trigger::Poll | Trigger::Drained => actor.step_finished(protocol, context),
        }));
    }
}

impl Drop for LeaseActor {
    /// No work may continue while nothing renews the leases or notices their loss.
    fn drop(&mut self) {
        self.shared.pause();
    }
}
