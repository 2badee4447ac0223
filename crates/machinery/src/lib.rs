//! The object model of Kubernetes, pure: metadata, names, selectors, quantities, patches, schemas, Status.
//!
//! Objects travel as [`serde_json::Value`]; nothing here does any I/O, keeps any state or knows any kind. What is
//! true of every object is here; what is true of one kind is in `trireme-kinds`.
//!
//! - [`gvk`], [`meta`], [`conditions`], [`tree`]: what an object is, its metadata, and what is true of it.
//! - [`names`], [`labels`], [`fields`], [`quantity`], [`int_or_string`], [`time`], [`duration`], [`cidr`], [`cron`]: small
//!   languages inside objects.
//! - [`schema`]: what the fields of a kind are, and what follows from that alone.
//! - [`codec`], [`patch`]: bodies that come in, whole or as a change; [`ownership`]: who owns which field (server-side apply).
//! - [`pem`]: certificates and keys as text.
//! - [`shard`]: which slice of the keys an object is in.
//! - [`placement`], [`resources`]: on which nodes a pod may be, and how much of them it takes.
//! - [`path`], [`field`], [`status`]: what is wrong, where, and how it is said; [`diff`]: what became of a text.
//!
//! Invariants: a message that a client can see is Kubernetes' own, letter by letter ([`go`] prints values as Go
//! does); no input, however broken, makes this crate panic.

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
pub mod int_or_string;
pub mod labels;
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
