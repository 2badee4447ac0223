//! The store's client: etcd v3 over gRPC with mutual TLS, against our store or a stock etcd.
//!
//! - [`client`]: calls that move to another member when one does not answer, until the request's deadline.
//! - [`keys`]: the `/registry` layout.
//! - [`encryption`]: values that are sealed in the store (Secrets).
//! - [`kms`]: keys of such values that a plugin keeps.
//! - [`codec`]: a stored value as a [`Stored`](crate::contract::Stored), and back.
//! - [`txn`]: the one way to write: a transaction that compares the versions it was computed from and, for a fenced
//!   writer, its claim. Outcomes of repeated attempts are told apart, so a write happens once.
//! - [`causes`]: the trace context beside a version, on the wire.
//! - [`author`], [`changes`]: the user of each write, and the change feed that reports it.
//! - [`leases`]: leases of the store for what expires (Events).
//! - [`read_index`]: one question at a time for the revision that a linearizable read has to see.
//! - [`follow`]: the feed of the watch cache out of the store's own Watch.
//! - [`hints`]: the same feed out of the bus, with its gaps read from the store.
//! - [`compactor`]: drops old revisions, one replica at a time.

pub(crate) mod author;
pub(crate) mod causes;
pub(crate) mod changes;
pub(crate) mod client;
pub(crate) mod codec;
pub(crate) mod compactor;
pub(crate) mod encryption;
pub(crate) mod follow;
pub(crate) mod hints;
pub(crate) mod keys;
pub(crate) mod kms;
pub(crate) mod leases;
mod parts;
mod printed;
pub(crate) mod read_index;
pub(crate) mod txn;

pub(crate) use client::Client;
pub(crate) use encryption::Sealing;
pub(crate) use txn::{Outcome, Transaction};
