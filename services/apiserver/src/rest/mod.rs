//! The REST door: HTTPS with client certificates and bearer tokens, HTTP/1.1 and HTTP/2.
//!
//! It turns HTTP into a [`Request`](crate::contract::Request), lets the pipeline serve it and writes the answer in the
//! form the client accepts. Everything that is the same at the gRPC door is in the pipeline.
//!
//! - [`accept`]: which form (JSON, YAML, protobuf, Table, metadata alone) the client gets; [`clauses`], what it asks for.
//! - [`request`]: from HTTP to a request, with its body bounded; [`held`], for bodies that nobody reads to their end.
//! - [`encode`]: objects and lists as bytes, without parsing what the cache has encoded; [`protobuf`], which reads it once.
//! - [`pieces`]: long lists, without a buffer for the whole.
//! - [`respond`]: statuses, headers; [`gzip`]: what is compressed while it is sent.
//! - [`around`]: what every answer has, whatever was asked; [`leaving`], for those who come when the server ends.
//! - [`stream`], for watches; [`shared`]: what many watchers get is encoded once.
//! - [`websocket`]: watches and logs for those who ask for one.

pub(crate) mod accept;
mod around;
mod clauses;
mod encode;
mod gzip;
mod held;
mod leaving;
mod pieces;
mod protobuf;
mod request;
mod respond;
mod server;
mod shared;
mod stream;
mod websocket;

pub(crate) use around::Around;
pub(crate) use encode::value as encoded;
pub(crate) use held::held;
pub(crate) use leaving::Leaving;
pub(crate) use server::{Connect, Door};
