//! The bus against NATS, in the image that the Compose file names: a server restart, an unresponsive server, and a slow
//! subscriber. In each case the subscriber is notified that it missed something, and nothing blocks.

use std::{
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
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

const CLUSTER: u64 = 7;

/// The image of the Compose file: name and tag.
fn image() -> anyhow::Result<(&'static str, &'static str)> {
    let file = include_str!("../../docker-compose.yml");
    let line = file.lines().find_map(|line| line.trim().strip_prefix("image: nats:")).context("the image of nats")?;
    Ok(("nats", line))
}

/// A server, a leader that publishes to it, and a subscriber.
struct Scene {
    server: ContainerAsync<GenericImage>,
    publishing: Bus,
    listening: Bus,
    subscriber: Subscriber,
    publisher: Publisher,
    head: Arc<AtomicI64>,
}

impl Scene {
    async fn set() -> anyhow::Result<Self> {
        let (name, tag) = image()?;
        let port = ports::reserve()?;
        let server = GenericImage::new(name, tag)
            .with_wait_for(WaitFor::message_on_stderr("Server is ready"))
            .with_mapped_port(port, 4222.tcp())
            .start()
            .await?;
        let url = format!("nats://127.0.0.1:{port}");
        let publishing = Bus::nats(&NatsOptions::new(url.clone(), "store")).await?;
        let listening = Bus::nats(&NatsOptions::new(url, "apiserver")).await?;
        poll::holds("connections", || publishing.connected() && listening.connected()).await?;
        let subscriber = listening.subscribe(CLUSTER).await?;
        let head = Arc::new(AtomicI64::new(0));
        let revision = Arc::clone(&head);
        let publisher = publishing.publisher(move || {
            let revision = revision.load(Ordering::SeqCst);
            Some(Head { cluster_id: CLUSTER, incarnation: "a".to_owned(), term: 1, revision })
        });
        Ok(Self { server, publishing, listening, subscriber, publisher, head })
    }

    /// Publishes revisions up to this one. It never blocks, regardless of the server's state.
    fn apply(&self, upto: i64) {
        let started = Instant::now();
        for revision in self.head.load(Ordering::SeqCst) + 1..=upto {
            let message = BusMessage {
                cluster_id: CLUSTER,
                incarnation: "a".to_owned(),
                term: 1,
                revision,
                previous_revision: revision - 1,
                ..BusMessage::default()
            };
            self.publisher.publish(message, None);
        }
        self.head.store(upto, Ordering::SeqCst);
        assert!(started.elapsed() < Duration::from_secs(1), "publishing took {:?}", started.elapsed());
    }

    /// Waits for a head with this revision, after which the subscriber knows of all earlier ones.
    async fn receives(&mut self, revision: i64) -> anyhow::Result<()> {
        let received =
            async { while !matches!(self.subscriber.next().await, Hint::Head(head) if head.revision == revision) {} };
        timeout(TIMEOUT, received).await.with_context(|| format!("no head of {revision} in time"))
    }

    /// Waits until the subscriber is notified that it may have missed something.
    async fn is_interrupted(&mut self) -> anyhow::Result<()> {
        let interrupted = async { while self.subscriber.next().await != Hint::Interrupted {} };
        timeout(TIMEOUT, interrupted).await.context("the interruption was not reported")
    }
}

#[tokio::test]
async fn a_server_that_restarts_is_joined_again() -> anyhow::Result<()> {
    let mut scene = Scene::set().await?;
    scene.apply(10);
    scene.receives(10).await?;
    scene.server.stop_with_timeout(Some(0)).await?;
    scene.is_interrupted().await?;
    scene.apply(20);
    scene.server.start().await?;
    poll::holds("connections again", || scene.publishing.connected() && scene.listening.connected()).await?;
    scene.apply(30);
    scene.receives(30).await
}

/// The connection stays open but silent, so only the missing heads reveal the fault.
#[tokio::test]
async fn a_server_that_falls_silent_is_noticed() -> anyhow::Result<()> {
    let mut scene = Scene::set().await?;
    scene.apply(10);
    scene.receives(10).await?;
    let mut sequence = Sequence::new(CLUSTER, "a", 10, Instant::now());
    scene.server.pause().await?;
    scene.apply(20);
    let silent = async {
        while sequence.due(Instant::now()) != Some(Missing::Silent) {
            let wait = sequence.deadline().unwrap_or_else(Instant::now).saturating_duration_since(Instant::now());
            if let Ok(Hint::Head(head)) = timeout(wait, scene.subscriber.next()).await {
                sequence.head(&head, Instant::now());
            }
        }
    };
    timeout(Duration::from_secs(5), silent).await.context("the silence is not noticed")?;
    scene.server.unpause().await?;
    scene.apply(30);
    scene.receives(30).await
}

/// The subscriber's client buffer overflows. It is notified, and neither the server nor other subscribers are blocked.
#[tokio::test]
async fn a_reader_that_is_too_slow_is_told() -> anyhow::Result<()> {
    let mut scene = Scene::set().await?;
    let mut quick = scene.listening.subscribe(CLUSTER).await?;
    let mut revision = 0;
    while revision < 40_000 {
        revision += 4_000;
        scene.apply(revision);
        let received = async { while !matches!(quick.next().await, Hint::Head(head) if head.revision == revision) {} };
        timeout(TIMEOUT, received).await.context("the quick reader is held up")?;
    }
    scene.is_interrupted().await?;
    scene.receives(revision).await
}
