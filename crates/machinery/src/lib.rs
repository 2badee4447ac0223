//! The Kubernetes object model: metadata, names, selectors, quantities, patches, schemas and Status.
//!
//! Objects are [`serde_json::Value`]s. The crate has no I/O and no state, and knows no particular kind; those are in
//! `trireme-kinds`.
//!
//! - [`gvk`], [`meta`], [`conditions`], [`tree`]: an object's type, metadata, conditions and fields.
//! - [`names`], [`labels`], [`fields`], [`quantity`], [`int_or_string`], [`time`], [`duration`], [`cidr`], [`cron`]:
//!   value formats.
//! - [`schema`]: the fields of a kind, with decoding and defaulting.
//! - [`codec`], [`patch`], [`ownership`]: encodings, patches and server-side apply.
//! - [`pem`]: certificates and keys.
//! - [`shard`]: the shard of an object.
//! - [`placement`], [`resources`]: the nodes that a Pod may run on, and its resource requests.
//! - [`path`], [`field`], [`status`], [`diff`]: errors and their messages.
//! - [`infallible`]: serializations and constant patterns, which only a bug can make fail.
//!
//! Invariants: every message that a client can see is identical to Kubernetes' ([`go`] formats values as Go does); no
//! input causes a panic.

pub mod cidr;
pub mod codec;
pub mod conditions;
pub mod cron;
pub mod diff;
pub mod duration;
pub mod error;
pub mod field;
pub mod fields;
pub mod go;
pub mod gvk;
pub mod infallible;
pub mod int_or_string;
pub mod labels;
pub mod lookup;
pub mod meta;
pub mod names;
pub mod ownership;
pub mod patch;
pub mod path;
pub mod pem;
pub mod placement;
pub mod quantity;
pub mod resources;
pub mod schema;
pub mod shard;
pub mod status;
pub mod time;
pub mod tree;

pub use error::Error;
