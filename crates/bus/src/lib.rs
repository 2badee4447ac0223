//! The watch event bus, on which the store's leader publishes applied revisions to the API servers.
//!
//! The store is the source of truth. Messages may be lost, delayed, duplicated or reordered, and subscribers detect
//! that, so nothing here blocks, retries or buffers for a message.
//!
//! - [`Bus`] is the transport: core NATS on the subject `watch.<cluster id>`, or an in-process channel.
//! - The store's leader publishes one [`BusMessage`] per revision, and its [`Head`] every 250 ms. A [`Publisher`] does
//!   both from a bounded queue that drops when full, for callers that cannot wait.
//! - An API server's [`Subscriber`] yields [`Hint`]s.
//! - [`sequence::Sequence`] decides whether to deliver a message, drop it, or read a gap from the store.
//!
//! Invariants:
//! - [`Publisher::publish`] never blocks.
//! - A message larger than [`MAX_MESSAGE_BYTES`] is sent without its events.
//! - Anyone who can publish on the bus can inject events into the API servers' caches, so a NATS server that others can
//!   reach needs credentials.

mod address;
mod args;
mod error;
mod message;
mod publisher;
pub mod sequence;
mod subscriber;
mod transport;

pub use args::BusArgs;
pub use error::Error;
pub use message::{Head, Hint, MAX_MESSAGE_BYTES, subject};
pub use publisher::{HEAD_INTERVAL, Publisher};
pub use sequence::{Missing, Position, Sequence, Verdict};
pub use subscriber::Subscriber;
pub use transport::{Bus, NatsOptions};
pub use trireme_proto::store::v1::BusMessage;
