//! The actor that publishes the leader's applied revisions on the bus.
//!
//! The state machine never waits for it. Revisions that it misses, because it lags or restarts, are not resent: each
//! message names the previous revision and heads name the latest, so subscribers detect the gap and read it from the
//! store.
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use actix::{Actor, AsyncContext as _, Context, Handler, Message, StreamHandler, WrapFuture as _};
use tokio::time::Instant;
use tokio_stream::wrappers::BroadcastStream;
use tokio_stream::wrappers::errors::BroadcastStreamRecvError;
use trireme_bus::{Bus, BusMessage, HEAD_INTERVAL, Head};
use trireme_service::actor::{self, Address, Limits, Timer};
use trireme_telemetry::TraceParent;

use crate::raft::{AppliedRevision, Node};

/// How often an unchanged head is repeated. Subscribers give up on the bus after a second without one.
const IDLE_HEAD_INTERVAL: Duration = Duration::from_millis(700);

pub(crate) struct Publisher {
    node: Node,
    bus: Bus,
    /// The maximum age of the last quorum confirmation of leadership.
    election_timeout: Duration,
    next_head: Timer,
    /// Runs from a revision until the head that reveals its loss.
    unconfirmed: Timer,
}

#[derive(Message)]
#[rtype(result = "()")]
struct HeadDue;

impl Publisher {
    /// Publishes until the address is dropped.
    pub(crate) fn start(node: Node, bus: Bus, election_timeout: Duration) -> Address<Self> {
        actor::spawn(
            "publisher",
            move || Self {
                node: node.clone(),
                bus: bus.clone(),
                election_timeout,
                next_head: Timer::default(),
                unconfirmed: Timer::default(),
            },
            Limits::default(),
        )
    }

    /// Publishes the latest revision, if this member is the leader and a quorum confirmed that recently.
    fn publish_head(&mut self, context: &mut Context<Self>) {
        let status = self.node.cluster_status();
        if !status.is_leader || status.since_quorum_ack.is_none_or(|since| since > self.election_timeout) {
            return;
        }
        let view = self.node.view();
        let head = Head {
            cluster_id: self.node.cluster_id(),
            incarnation: view.state.incarnation.to_string(),
            term: status.term,
            revision: view.state.revision,
        };
        let bus = self.bus.clone();
        context.wait(async move { bus.publish_head(head).await }.into_actor(self));
    }

    fn publish_revision(&mut self, applied: &AppliedRevision, context: &mut Context<Self>) {
        let status = self.node.cluster_status();
        if !status.is_leader {
            return;
        }
        let message = BusMessage {
            cluster_id: self.node.cluster_id(),
            incarnation: self.node.view().state.incarnation.to_string(),
            term: status.term,
            revision: applied.revision,
            previous_revision: applied.revision - 1,
            events: applied.changes.iter().map(|change| change.to_event(false)).collect(),
            headers_only: false,
        };
        let (bus, parent) = (self.bus.clone(), TraceParent::parse(&applied.traceparent));
        // Waiting keeps revisions in order.
        context.wait(async move { bus.publish(message, parent).await }.into_actor(self));
    }
}

impl Actor for Publisher {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Context<Self>) {
        context.add_stream(BroadcastStream::new(self.node.feed().recent.subscribe()));
        self.unconfirmed.start(HEAD_INTERVAL);
        actor::poll_inputs(context, |publisher, cx| {
            let is_due = publisher.unconfirmed.poll_expired(cx) || publisher.next_head.poll_expired(cx);
            if is_due { Poll::Ready(HeadDue) } else { Poll::Pending }
        });
    }
}

impl Handler<HeadDue> for Publisher {
    type Result = ();

    fn handle(&mut self, _: HeadDue, context: &mut Context<Self>) {
        self.next_head.set(Some(Instant::now() + IDLE_HEAD_INTERVAL));
        self.publish_head(context);
    }
}

/// An applied revision, or the number of revisions that were missed.
type Revision = Result<Arc<AppliedRevision>, BroadcastStreamRecvError>;

impl StreamHandler<Revision> for Publisher {
    fn handle(&mut self, revision: Revision, context: &mut Context<Self>) {
        self.unconfirmed.start(HEAD_INTERVAL);
        match revision {
            Ok(applied) => actor::timed(|| self.publish_revision(&applied, context)),
            Err(BroadcastStreamRecvError::Lagged(missed)) => {
                metrics::counter!("trireme_bus_dropped_total", "reason" => "store behind").increment(missed);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use trireme_bus::{Hint, Subscriber};
    use trireme_proto::etcdserverpb::PutRequest;
    use trireme_proto::raft::v1::command::Op;
    use trireme_testkit::poll::TIMEOUT;

    use super::*;
    use crate::raft::single_member;

    async fn put(node: &Node) -> i64 {
        node.propose(Op::Put(PutRequest { key: "k".into(), ..Default::default() })).await.unwrap().revision
    }

    async fn next(subscriber: &mut Subscriber) -> Hint {
        tokio::time::timeout(TIMEOUT, subscriber.next()).await.unwrap()
    }

    async fn wait_for_head(subscriber: &mut Subscriber, revision: i64) {
        while !matches!(next(subscriber).await, Hint::Head(head) if head.revision == revision) {}
    }

    /// Writes three revisions and checks that they are published in order.
    async fn assert_publishes(node: &Node, subscriber: &mut Subscriber) {
        for expected in [put(node).await, put(node).await, put(node).await] {
            let message = loop {
                if let Hint::Revision { message, .. } = next(subscriber).await
                    && message.revision >= expected
                {
                    break message;
                }
            };
            assert_eq!((message.previous_revision, message.revision), (expected - 1, expected));
            assert_eq!(message.incarnation, node.view().state.incarnation.as_ref());
            assert_eq!(message.events[0].kv.as_ref().map(|kv| kv.mod_revision), Some(expected));
            assert!(message.events[0].prev_kv.is_none(), "subscribers already have the previous version");
        }
    }

    #[tokio::test]
    async fn revisions_and_heads_are_published_before_and_after_a_panic() {
        let dir = tempfile::tempdir().unwrap();
        let node = single_member(dir.path()).await;
        let bus = Bus::in_process();
        let mut subscriber = bus.subscribe(node.cluster_id()).await.unwrap();
        let publisher = Publisher::start(node.clone(), bus, Duration::from_secs(1));
        wait_for_head(&mut subscriber, 1).await;
        assert_publishes(&node, &mut subscriber).await;

        // This revision may be lost in the restart, so a head has to announce it.
        let ((), concurrent) = tokio::join!(publisher.inject_panic(), put(&node));
        wait_for_head(&mut subscriber, concurrent).await;

        assert_publishes(&node, &mut subscriber).await;
        node.stop().await;
    }
}
