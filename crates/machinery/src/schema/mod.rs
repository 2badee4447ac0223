//! The schemas of kinds, and the operations that depend only on them.
//!
//! A [`Schema`] is an arena of [`Type`]s that refer to each other by [`TypeId`], so types can be recursive. Built-in
//! schemas are parsed from a table, and a CustomResourceDefinition's is built at run time. Decoding
//! ([`decode::normalise`]), constant defaults ([`default::apply`]), patches, ownership, protobuf and OpenAPI all work
//! from the schema and never from the kind.

pub mod decode;
pub mod default;
mod types;
pub mod zero;

pub use types::{
    DefaultFn, Field, ListKind, Object, PatchStrategy, Presence, Schema, SchemaBuilder, Shape, Type, TypeId,
};
