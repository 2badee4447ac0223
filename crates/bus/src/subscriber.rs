//! The subscriber, used by the API server.

use std::future::pending;

use futures::StreamExt as _;
use tokio::sync::broadcast;
use tokio::sync::broadcast::error::RecvError;

use crate::Hint;
use crate::message::{WireMessage, decode, decode_local};

/// Receives the messages published for a cluster.
#[derive(Debug)]
pub struct Subscriber {
    source: Source,
}

#[derive(Debug)]
enum Source {
    Nats { messages: async_nats::Subscriber, interruptions: broadcast::Receiver<()> },
    Local { cluster_id: u64, messages: broadcast::Receiver<(u64, WireMessage)> },
}

impl Subscriber {
    pub(crate) fn nats(messages: async_nats::Subscriber, interruptions: broadcast::Receiver<()>) -> Self {
        Self { source: Source::Nats { messages, interruptions } }
    }

    pub(crate) fn local(cluster_id: u64, messages: broadcast::Receiver<(u64, WireMessage)>) -> Self {
        Self { source: Source::Local { cluster_id, messages } }
    }

    /// Waits for the next hint, indefinitely if the bus is closed. Cancel safe.
    pub async fn next(&mut self) -> Hint {
        loop {
            match &mut self.source {
                Source::Nats { messages, interruptions } => {
                    let message = tokio::select! {
                        // Messages that arrived before an interruption are delivered before it.
                        biased;
                        message = messages.next() => match message {
                            Some(message) => message,
                            None => return pending().await,
                        },
                        interruption = interruptions.recv() => match interruption {
                            Ok(()) | Err(RecvError::Lagged(_)) => return Hint::Interrupted,
                            Err(RecvError::Closed) => return pending().await,
                        },
                    };
                    if let Some(hint) = decode(message.payload, message.headers.as_ref()) {
                        return hint;
                    }
                    metrics::counter!("trireme_bus_unreadable_total").increment(1);
                }
                Source::Local { cluster_id, messages } => match messages.recv().await {
                    Ok((id, wire)) if id == *cluster_id => {
                        if let Some(hint) = decode_local(&wire) {
                            return hint;
                        }
                    }
                    Ok(_) => {}
                    Err(RecvError::Lagged(_)) => return Hint::Interrupted,
                    Err(RecvError::Closed) => return pending().await,
                },
            }
        }
    }
}
