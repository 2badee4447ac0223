//! The transport: core NATS, or an in-process channel.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_nats::connection::State;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use tokio::sync::broadcast;

use crate::message::{WireMessage, subject};
use crate::publisher::{HeadSource, Publisher};
use crate::{Error, Subscriber, address};

/// How many messages a slow in-process subscriber may lag.
const LOCAL_CAPACITY: usize = 4096;
/// How many messages a slow subscriber may lag in its NATS client.
const NATS_CAPACITY: usize = 16 * 1024;

/// How long the server may take to confirm a subscription.
const SUBSCRIBE_TIMEOUT: Duration = Duration::from_secs(1);

/// How to reach a NATS server.
#[derive(Clone, Debug, Default)]
pub struct NatsOptions {
    /// One or more comma-separated addresses: `nats://127.0.0.1:4222`, `tls://user:password@nats:4222`.
    pub address: String,
    /// Name of this client, for the server's operator.
    pub name: String,
    /// CA of the server's certificate. If set, TLS is required.
    pub ca_file: Option<PathBuf>,
    /// Client certificate and key.
    pub identity: Option<(PathBuf, PathBuf)>,
    /// NATS credentials file.
    pub credentials_file: Option<PathBuf>,
}

impl NatsOptions {
    /// Options with only an address and a name.
    #[must_use]
    pub fn new(address: impl Into<String>, name: impl Into<String>) -> Self {
        Self { address: address.into(), name: name.into(), ..Self::default() }
    }
}

/// A transport. Clones share it.
#[derive(Clone, Debug)]
pub struct Bus {
    pub(crate) transport: Transport,
}

#[derive(Clone, Debug)]
pub(crate) enum Transport {
    Nats { client: async_nats::Client, interruptions: broadcast::Sender<()> },
    Local(broadcast::Sender<(u64, WireMessage)>),
}

impl Bus {
    /// A bus over NATS. The server need not be up, since the client connects and reconnects in the background.
    ///
    /// # Errors
    /// The address or the credentials are malformed.
    pub fn nats(options: &NatsOptions) -> BoxFuture<'_, Result<Self, Error>> {
        Box::pin(async move {
            let invalid = |reason: String| Error::Nats { address: address::redacted(&options.address), reason };
            let (interruptions, _) = broadcast::channel(8);
            let events = interruptions.clone();
            let warned = AtomicBool::new(false);
            let mut connect_options = async_nats::ConnectOptions::new()
                .name(&options.name)
                .retry_on_initial_connect()
                .max_reconnects(None)
                .reconnect_delay_callback(|attempts| match attempts {
                    0 | 1 => Duration::ZERO,
                    n => Duration::from_millis(50).saturating_mul(1 << n.min(5)),
                })
                .connection_timeout(Duration::from_secs(2))
                .ping_interval(Duration::from_secs(5))
                .subscription_capacity(NATS_CAPACITY)
                .event_callback(move |event| {
                    on_connection_event(&event, &events, &warned);
                    async {}
                });
            if let Some(ca) = &options.ca_file {
                connect_options = connect_options.add_root_certificates(ca.clone()).require_tls(true);
            }
            if let Some((cert, key)) = &options.identity {
                connect_options = connect_options.add_client_certificate(cert.clone(), key.clone());
            }
            if let Some(file) = &options.credentials_file {
                connect_options = connect_options
                    .credentials_file(file)
                    .await
                    .map_err(|error| invalid(format!("{}: {error}", file.display())))?;
            }
            let addresses = address::parse(&options.address).map_err(|error| invalid(error.to_string()))?;
            let connect_options = address::with_credentials(connect_options, &addresses);
            let client = connect_options.connect(addresses).await.map_err(|error| invalid(error.to_string()))?;
            Ok(Self { transport: Transport::Nats { client, interruptions } })
        })
    }

    /// A bus inside this process.
    #[must_use]
    pub fn in_process() -> Self {
        Self { transport: Transport::Local(broadcast::channel(LOCAL_CAPACITY).0) }
    }

    /// Whether messages can be sent now.
    #[must_use]
    pub fn connected(&self) -> bool {
        match &self.transport {
            Transport::Nats { client, .. } => client.connection_state() == State::Connected,
            Transport::Local(_) => true,
        }
    }

    /// Subscribes to a cluster. If the store is listed after this returns, no revision is missed undetected.
    ///
    /// # Errors
    /// The bus is closed.
    pub async fn subscribe(&self, cluster_id: u64) -> Result<Subscriber, Error> {
        match &self.transport {
            Transport::Nats { client, interruptions } => {
                let interruptions = interruptions.subscribe();
                let messages = client.subscribe(subject(cluster_id)).await.map_err(|_| Error::Closed)?;
                // Without a connection there is nothing to wait for: the client subscribes when it has one.
                if self.connected() && tokio::time::timeout(SUBSCRIBE_TIMEOUT, round_trip(client)).await.is_err() {
                    tracing::debug!("the bus did not confirm the subscription in time");
                }
                Ok(Subscriber::nats(messages, interruptions))
            }
            Transport::Local(sender) => Ok(Subscriber::local(cluster_id, sender.subscribe())),
        }
    }

    /// Starts a publisher. `heads` is called every [`crate::HEAD_INTERVAL`], and returns a head while this member leads
    /// and a quorum confirmed it within the election timeout.
    #[must_use]
    pub fn publisher(&self, heads: impl HeadSource) -> Publisher {
        Publisher::start(self.clone(), heads)
    }

    /// Sends the message immediately, or drops it.
    pub(crate) async fn send(&self, cluster_id: u64, wire: WireMessage) -> Result<(), Dropped> {
        match &self.transport {
            Transport::Nats { client, .. } => {
                // The client would buffer messages until it reconnects, when they are useless.
                if client.connection_state() != State::Connected {
                    return Err(Dropped);
                }
                let headers = wire.headers();
                client.publish_with_headers(subject(cluster_id), headers, wire.payload).await.map_err(|_| Dropped)
            }
            Transport::Local(sender) => {
                // There may be no subscribers.
                let _ = sender.send((cluster_id, wire));
                Ok(())
            }
        }
    }
}

/// Waits until the server has processed everything that this client has sent.
async fn round_trip(client: &async_nats::Client) -> Option<()> {
    let inbox = client.new_inbox();
    let mut replies = client.subscribe(inbox.clone()).await.ok()?;
    client.publish(inbox, bytes::Bytes::new()).await.ok()?;
    replies.next().await.map(drop)
}

/// The message was not sent.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Dropped;

fn on_connection_event(event: &async_nats::Event, interruptions: &broadcast::Sender<()>, warned: &AtomicBool) {
    match event {
        async_nats::Event::Connected => {
            warned.store(false, Ordering::Relaxed);
            tracing::info!("connected to the bus");
        }
        async_nats::Event::ClientError(_) | async_nats::Event::ServerError(_)
            if !warned.swap(true, Ordering::Relaxed) =>
        {
            tracing::warn!(error = %event, "bus connection failed; retrying");
        }
        async_nats::Event::Disconnected => {
            tracing::warn!("disconnected from the bus");
            let _ = interruptions.send(());
        }
        async_nats::Event::SlowConsumer(_) => {
            metrics::counter!("trireme_bus_slow_consumer_total").increment(1);
            let _ = interruptions.send(());
        }
        // This repeats on every attempt while the server is unavailable.
        other => tracing::debug!("bus: {other}"),
    }
}
