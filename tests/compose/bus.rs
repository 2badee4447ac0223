//! The bus against NATS, in the image that the Compose file names: a server restart, an unresponsive server, and a slow
//! subscriber. In each case the subscriber is notified that it missed something, and nothing blocks.

use std::sync::{
    Arc,
    atomic::{AtomicI64, Ordering},
};

use anyhow::Context as _;
use testcontainers::{
    ContainerAsync, GenericImage, ImageExt as _,
    core::{IntoContainerPort as _, WaitFor},
    runners::AsyncRunner as _,
};
use tokio::time::{Instant, timeout};
use trireme_bus::{Bus, BusMessage, Head, Hint, Missing, NatsOptions, Publisher, Sequence, Subscriber};
use trireme_testkit::{
    poll::{self, TIMEOUT},
    ports,
};

const CLUSTER_ID: u64 = 7;

/// The name and tag of the Compose file's NATS image.
fn image() -> anyhow::Result<(&'static str, &'static str)> {
    let file = include_str!("../../docker-compose.yml");
    let tag = file
        .lines()
        .find_map(|line| line.trim().strip_prefix("image: nats:"))
        .context("no nats image in the Compose file")?;
    Ok(("nats", tag))
}

/// A server, a leader that publishes to it, and a subscriber.
struct Fixture {
    server: ContainerAsync<GenericImage>,
    publisher_bus: Bus,
    subscriber_bus: Bus,
    subscriber: Subscriber,
    publisher: Publisher,
    head: Arc<AtomicI64>,
}

impl Fixture {
    async fn start() -> anyhow::Result<Self> {
        let (name, tag) = image()?;
        let port = ports::reserve()?;
        let server = GenericImage::new(name, tag)
            .with_wait_for(WaitFor::message_on_stderr("Server is ready"))
            .with_mapped_port(port, 4222.tcp())
            .start()
            .await?;
        let url = format!("nats://127.0.0.1:{port}");
        let publisher_bus = Bus::nats(&NatsOptions::new(url.clone(), "store")).await?;
        let subscriber_bus = Bus::nats(&NatsOptions::new(url, "apiserver")).await?;
        poll::until_true("connections", || publisher_bus.connected() && subscriber_bus.connected()).await?;
        let subscriber = subscriber_bus.subscribe(CLUSTER_ID).await?;
        let head = Arc::new(AtomicI64::new(0));
        let revision = Arc::clone(&head);
        let publisher = publisher_bus.publisher(move || {
            let revision = revision.load(Ordering::SeqCst);
            Some(Head { cluster_id: CLUSTER_ID, incarnation: "a".to_owned(), term: 1, revision })
        });
        Ok(Self { server, publisher_bus, subscriber_bus, subscriber, publisher, head })
    }

    /// Publishes revisions up to this one. The tests call it while the server is stopped or paused, and resume the
    /// server only afterwards, so they would never finish if it blocked.
    fn publish_up_to(&self, last_revision: i64) {
        for revision in self.head.load(Ordering::SeqCst) + 1..=last_revision {
            let message = BusMessage {
                cluster_id: CLUSTER_ID,
                incarnation: "a".to_owned(),
                term: 1,
                revision,
                previous_revision: revision - 1,
                ..BusMessage::default()
            };
            self.publisher.publish(message, None);
        }
        self.head.store(last_revision, Ordering::SeqCst);
    }

    /// Waits for a head with this revision, after which the subscriber knows of all earlier ones.
    async fn wait_for_head(&mut self, revision: i64) -> anyhow::Result<()> {
        let received =
            async { while !matches!(self.subscriber.next().await, Hint::Head(head) if head.revision == revision) {} };
        timeout(TIMEOUT, received).await.with_context(|| format!("no head of {revision} in time"))
    }

    /// Waits until the subscriber is notified that it may have missed something.
    async fn wait_for_interruption(&mut self) -> anyhow::Result<()> {
        let interrupted = async { while self.subscriber.next().await != Hint::Interrupted {} };
        timeout(TIMEOUT, interrupted).await.context("the interruption was not reported")
    }
}

#[tokio::test]
async fn reconnects_after_a_server_restart() -> anyhow::Result<()> {
    let mut fixture = Fixture::start().await?;
    fixture.publish_up_to(10);
    fixture.wait_for_head(10).await?;
    fixture.server.stop_with_timeout(Some(0)).await?;
    fixture.wait_for_interruption().await?;
    fixture.publish_up_to(20);
    fixture.server.start().await?;
    poll::until_true("reconnection", || fixture.publisher_bus.connected() && fixture.subscriber_bus.connected())
        .await?;
    fixture.publish_up_to(30);
    fixture.wait_for_head(30).await
}

/// The connection stays open but silent, so only the missing heads reveal the fault.
#[tokio::test]
async fn detects_an_unresponsive_server() -> anyhow::Result<()> {
    let mut fixture = Fixture::start().await?;
    fixture.publish_up_to(10);
    fixture.wait_for_head(10).await?;
    let mut sequence = Sequence::new(CLUSTER_ID, "a", 10, Instant::now());
    fixture.server.pause().await?;
    fixture.publish_up_to(20);
    let silent = async {
        while sequence.due(Instant::now()) != Some(Missing::HeadOverdue) {
            let wait = sequence.deadline().unwrap_or_else(Instant::now).saturating_duration_since(Instant::now());
            if let Ok(Hint::Head(head)) = timeout(wait, fixture.subscriber.next()).await {
                sequence.head(&head, Instant::now());
            }
        }
    };
    timeout(TIMEOUT, silent).await.context("the unresponsive server was not detected")?;
    fixture.server.unpause().await?;
    fixture.publish_up_to(30);
    fixture.wait_for_head(30).await
}

/// The subscriber's client buffer overflows. It is notified, and neither the server nor other subscribers are blocked.
#[tokio::test]
async fn a_slow_subscriber_is_notified() -> anyhow::Result<()> {
    let mut fixture = Fixture::start().await?;
    let mut fast = fixture.subscriber_bus.subscribe(CLUSTER_ID).await?;
    let mut revision = 0;
    while revision < 40_000 {
        revision += 4_000;
        fixture.publish_up_to(revision);
        // Not the head, which overtakes the publisher's queue: the next batch would be dropped there.
        let is_last = |hint| matches!(hint, Hint::Revision { message, .. } if message.revision == revision);
        let received = async { while !is_last(fast.next().await) {} };
        timeout(TIMEOUT, received).await.context("the fast subscriber was blocked")?;
    }
    fixture.wait_for_interruption().await?;
    fixture.wait_for_head(revision).await
}
