//! The spans of an actor. This test has a binary of its own, because a process can set up its telemetry only once.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, AsyncContext as _, Context, Handler, Message, WrapFuture as _};
use tokio::sync::Notify;
use tracing::Instrument as _;
use trireme_service::actor::{self, Limits};
use trireme_telemetry::spans::Recent;
use trireme_telemetry::{Parent, Settings, SpanExt as _};

const BLOCKED: Duration = Duration::from_millis(300);

struct Worker;

/// Blocks the actor until it is notified.
#[derive(Message)]
#[rtype(result = "()")]
struct Block(Arc<Notify>);

/// Starts a span in the handler.
#[derive(Message)]
#[rtype(result = "()")]
struct Work;

impl Actor for Worker {
    type Context = Context<Self>;
}

impl Handler<Block> for Worker {
    type Result = ();

    fn handle(&mut self, Block(gate): Block, context: &mut Self::Context) {
        context.wait(async move { gate.notified().await }.into_actor(self));
    }
}

impl Handler<Work> for Worker {
    type Result = ();

    fn handle(&mut self, _: Work, _: &mut Self::Context) {
        drop(trireme_telemetry::span("work").start());
    }
}

fn trace_id(span: &tracing::Span) -> String {
    span.trace_parent().unwrap().trace_id().to_string()
}

#[tokio::test]
async fn spans_name_their_actor_and_only_a_long_wait_in_its_mailbox_is_one() {
    let _telemetry = trireme_telemetry::init(Settings::new("test")).unwrap();
    let worker = actor::spawn_instance("worker", "one", || Worker, Limits::default());
    let gate = Arc::new(Notify::new());

    worker.send(Block(gate.clone())).await.unwrap();
    let request = trireme_telemetry::start("request", Parent::Root, &[]);
    request.in_scope(|| worker.try_send(Work)).unwrap();
    tokio::time::sleep(BLOCKED).await;
    gate.notify_one();
    worker.send(Work).await.unwrap();

    let spans = Recent::global().spans(Some(&trace_id(&request)));
    let [wait, work] = &spans[..] else { panic!("{spans:?}") };
    assert_eq!([wait.name.as_str(), work.name.as_str()], ["mailbox wait", "work"]);
    assert!(u128::from(wait.duration_micros) >= BLOCKED.as_micros());
    assert_eq!(wait.parent_span_id, work.parent_span_id);
    assert_eq!([&wait.attributes["trireme.actor"], &work.attributes["trireme.actor"]], ["worker", "worker"]);

    // On a busy machine, any one message may wait long.
    for _ in 0..20 {
        let request = trireme_telemetry::start("request", Parent::Root, &[]);
        worker.send(Work).instrument(request.clone()).await.unwrap();
        if Recent::global().spans(Some(&trace_id(&request))).len() == 1 {
            return;
        }
    }
    panic!("every message has a span for its wait");
}
