//! Converts between Kubernetes' protobuf and JSON, using only the schema.
//!
//! A body is `k8s\0` followed by an envelope with `apiVersion`, `kind` and the object's message. [`read`] and [`write`]
//! convert, and [`wire`] and [`put`] implement the wire format.
//!
//! **Invariant:** the output is byte for byte that of Kubernetes: fields are in numerical order, and Go's non-pointer
//! fields are present even when unset.

mod draft;
mod message;
mod pieces;
mod put;
mod read;
mod scalar;
pub(super) mod wire;
mod write;

pub use read::{Unknown, decode, decode_envelope};
pub use write::{Writer, body};

/// The maximum nesting depth of messages.
pub(super) const MAX_MESSAGE_DEPTH: usize = 128;

/// The prefix of a body.
pub const MAGIC: &[u8] = b"k8s\0";
