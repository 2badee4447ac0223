//! Tests publishing and subscribing, over NATS and in-process.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use tokio::time::{Instant, timeout};
use trireme_bus::{
    Bus, BusMessage, Head, Hint, Missing, NatsOptions, Position, Publisher, Sequence, Subscriber, Verdict,
};
use trireme_testkit::poll::{self, TIMEOUT};

use crate::server::Server;

const CLUSTER: u64 = 7;

fn message(revision: i64) -> BusMessage {
    BusMessage {
        cluster_id: CLUSTER,
        incarnation: "a".to_owned(),
        term: 1,
        revision,
        previous_revision: revision - 1,
        ..BusMessage::default()
    }
}

/// Starts a publisher and returns the revision of its head. While that is negative, it publishes no heads, as a
/// follower would.
fn leader(bus: &Bus) -> (Publisher, Arc<AtomicI64>) {
    let revision = Arc::new(AtomicI64::new(-1));
    let head = Arc::clone(&revision);
    let publisher = bus.publisher(move || {
        let revision = head.load(Ordering::SeqCst);
        (revision >= 0).then(|| Head { cluster_id: CLUSTER, incarnation: "a".to_owned(), term: 1, revision })
    });
    (publisher, revision)
}

async fn next(subscriber: &mut Subscriber) -> Hint {
    timeout(TIMEOUT, subscriber.next()).await.expect("a hint in time")
}

async fn next_revision(subscriber: &mut Subscriber) -> i64 {
    loop {
        if let Hint::Revision { message, .. } = next(subscriber).await {
            return message.revision;
        }
    }
}

async fn nats(server: &Server, name: &str) -> Bus {
    let bus = Bus::nats(&NatsOptions::new(server.url(), name)).await.unwrap();
    wait_connected(&bus).await;
    bus
}

async fn wait_connected(bus: &Bus) {
    poll::until_true("a connection", || bus.connected()).await.unwrap();
}

async fn check_revisions_and_heads(publisher_bus: Bus, subscriber_bus: Bus) {
    let mut subscriber = subscriber_bus.subscribe(CLUSTER).await.unwrap();
    let mut other_cluster = subscriber_bus.subscribe(CLUSTER + 1).await.unwrap();
    let (publisher, head) = leader(&publisher_bus);
    for revision in 1..=100 {
        publisher.publish(message(revision), None);
    }
    for revision in 1..=100 {
        assert_eq!(next_revision(&mut subscriber).await, revision);
    }
    head.store(100, Ordering::SeqCst);
    assert!(matches!(next(&mut subscriber).await, Hint::Head(head) if head.revision == 100));
    // Another cluster's subscriber received none of it: its first message is that cluster's.
    publisher.publish(BusMessage { cluster_id: CLUSTER + 1, ..message(7) }, None);
    assert!(
        matches!(next(&mut other_cluster).await, Hint::Revision { message, .. } if (message.cluster_id, message.revision) == (CLUSTER + 1, 7))
    );
}

#[tokio::test]
async fn revisions_and_heads_over_nats() {
    let server = Server::start();
    check_revisions_and_heads(nats(&server, "store").await, nats(&server, "apiserver").await).await;
}

#[tokio::test]
async fn revisions_and_heads_in_process() {
    let bus = Bus::in_process();
    check_revisions_and_heads(bus.clone(), bus).await;
}

#[tokio::test]
async fn a_slow_in_process_subscriber_is_interrupted() {
    let bus = Bus::in_process();
    let mut subscriber = bus.subscribe(CLUSTER).await.unwrap();
    let (publisher, _) = leader(&bus);
    for revision in 1..=20_000 {
        publisher.publish(message(revision), None);
        if revision % 50 == 0 {
            tokio::task::yield_now().await;
        }
    }
    loop {
        if next(&mut subscriber).await == Hint::Interrupted {
            return;
        }
    }
}

#[tokio::test]
async fn an_unavailable_server_is_not_an_error() {
    let mut server = Server::start();
    let url = server.url();
    server.kill();
    let bus = Bus::nats(&NatsOptions::new(url, "store")).await.unwrap();
    assert!(!bus.connected());
    let mut subscriber = timeout(TIMEOUT, bus.subscribe(CLUSTER)).await.unwrap().unwrap();
    let (publisher, head) = leader(&bus);
    for revision in 1..=10_000 {
        publisher.publish(message(revision), None);
    }
    head.store(10_000, Ordering::SeqCst);
    server.restart();
    wait_connected(&bus).await;
    // Messages published in the meantime are lost, but the next head arrives.
    loop {
        match next(&mut subscriber).await {
            Hint::Head(head) => return assert_eq!(head.revision, 10_000),
            Hint::Interrupted => {}
            Hint::Revision { message, .. } => panic!("revision {} was buffered during the outage", message.revision),
        }
    }
}

#[tokio::test]
async fn messages_lost_in_an_outage_are_detected() {
    let mut server = Server::start();
    let publisher_bus = nats(&server, "store").await;
    let subscriber_bus = nats(&server, "apiserver").await;
    let mut subscriber = subscriber_bus.subscribe(CLUSTER).await.unwrap();
    let (publisher, head) = leader(&publisher_bus);
    head.store(0, Ordering::SeqCst);
    let mut sequence = Sequence::new(CLUSTER, "a", 0, Instant::now());
    let mut applied = 0;
    let mut delivered = Vec::new();
    let mut apply = |up_to: i64| {
        for revision in applied + 1..=up_to {
            publisher.publish(message(revision), None);
        }
        applied = up_to;
        head.store(up_to, Ordering::SeqCst);
    };

    apply(10);
    follow(&mut sequence, &mut subscriber, &mut delivered, 10).await;
    server.kill();
    let head_timeout = async {
        loop {
            if sequence.due(Instant::now()) == Some(Missing::HeadOverdue) {
                return;
            }
            let deadline = sequence.deadline().expect("the head timeout is pending");
            let _ = timeout(deadline.saturating_duration_since(Instant::now()), subscriber.next()).await.map(|hint| {
                if let Hint::Head(head) = hint {
                    sequence.head(&head, Instant::now());
                }
            });
        }
    };
    timeout(TIMEOUT, head_timeout).await.expect("the head timeout is reported");
    apply(20);
    tokio::task::yield_now().await;
    server.restart();
    wait_connected(&publisher_bus).await;
    wait_connected(&subscriber_bus).await;
    apply(30);
    follow(&mut sequence, &mut subscriber, &mut delivered, 30).await;
    assert_eq!(delivered, (1..=30).collect::<Vec<_>>());
}

/// Follows the bus, reading what is missing from "the store", until `up_to` is delivered.
async fn follow(sequence: &mut Sequence, subscriber: &mut Subscriber, delivered: &mut Vec<i64>, up_to: i64) {
    let give_up_at = Instant::now() + TIMEOUT;
    while sequence.revision() < up_to {
        assert!(Instant::now() < give_up_at, "not delivered in time: {delivered:?}");
        if let Some(Missing::Gap { from, to }) = sequence.due(Instant::now()) {
            delivered.extend(from..=to);
            sequence.advance(to);
        }
        let wait = sequence.deadline().unwrap_or(give_up_at).saturating_duration_since(Instant::now());
        match timeout(wait, subscriber.next()).await {
            Ok(Hint::Revision { message, .. }) => loop {
                match sequence.message(&Position::from(&message), Instant::now()) {
                    Verdict::Gap { from, to } => {
                        delivered.extend(from..=to);
                        sequence.advance(to);
                    }
                    Verdict::Deliver => {
                        delivered.push(message.revision);
                        break;
                    }
                    _ => break,
                }
            },
            Ok(Hint::Head(head)) => {
                sequence.head(&head, Instant::now());
            }
            Ok(Hint::Interrupted) | Err(_) => {}
        }
    }
}

#[tokio::test]
async fn credentials_in_the_url_are_used_and_never_printed() {
    for (flags, credentials) in [(&["--user=store", "--pass=p@ss"][..], "store:p%40ss"), (&["--auth=token"], "token")] {
        let server = Server::with_flags(flags);
        let url = server.url().replace("://", &format!("://{credentials}@"));
        wait_connected(&Bus::nats(&NatsOptions::new(url, "test")).await.unwrap()).await;
    }
    let error = Bus::nats(&NatsOptions::new("nats://store:secret@127.0.0.1:port", "test")).await.unwrap_err();
    assert!(!error.to_string().contains("secret"), "{error}");
}
