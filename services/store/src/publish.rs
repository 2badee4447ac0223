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
    /// Runs from one head until the next, which is sent even if nothing has changed.
    next_head: Timer,
    /// Starts with a revision. When it expires, a head follows, which shows subscribers whether they have missed one.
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

    /// Publishes a head: the latest revision, by which subscribers notice that they have missed a message.
    fn publish_head(&mut self, context: &mut Context<Self>) {
        // A leader that is cut off from its quorum may have been replaced. It stays silent, so that subscribers do not
        // take its old revision for the latest.
        let status = self.node.cluster_status();
        let has_quorum = status.since_quorum_ack.is_some_and(|since| since <= self.election_timeout);
        if !status.is_leader || !has_quorum {
            return;
        }

        let view = self.node.view();
        let head = Head {
            cluster_id: self.node.cluster_id(),
            incarnation: view.state.incarnation.to_string(),
            term: status.term,
            revision: view.state.revision,
        };

        // The actor handles nothing else until the head is sent, so that messages leave in order.
        let bus = self.bus.clone();
        context.wait(async move { bus.publish_head(head).await }.into_actor(self));
    }

    /// Publishes the events of an applied revision on the bus, for the watch caches of the API servers.
    fn publish_revision(&mut self, applied: &AppliedRevision, context: &mut Context<Self>) {
        // Every member applies the revision, but only the leader publishes it.
        let status = self.node.cluster_status();
        if !status.is_leader {
            return;
        }

        // By the first four fields, a subscriber recognizes the messages of another cluster, of a store from before a
        // restore and of a replaced leader, and duplicates. By the previous revision it detects a gap.
        let message = BusMessage {
            cluster_id: self.node.cluster_id(),
            incarnation: self.node.view().state.incarnation.to_string(),
            term: status.term,
            revision: applied.revision,
            previous_revision: applied.revision - 1,
            events: applied.changes.iter().map(|change| change.to_event(false)).collect(),
            headers_only: false,
        };
        let parent = TraceParent::parse(&applied.traceparent);

        // The actor handles nothing else until the message is sent, which keeps the revisions in order.
        let bus = self.bus.clone();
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
