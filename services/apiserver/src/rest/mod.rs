//! The REST endpoint: HTTP/1.1 and HTTP/2 over TLS, with client certificates and bearer tokens.
//!
//! It turns HTTP into a [`Request`](crate::types::Request), passes that to the pipeline, and encodes the response as
//! JSON, YAML, protobuf, a Table or metadata ([`accept`]). Whatever it shares with gRPC is in the pipeline.

pub(crate) mod accept;
mod clauses;
mod draining;
mod encode;
mod event_cache;
mod gzip;
mod list_chunks;
mod middleware;
mod protobuf;
mod request;
mod respond;
mod server;
mod stall;
mod stream;
mod unread_body;
mod websocket;

pub(crate) use draining::Drain;
pub(crate) use encode::value as encode_value;
pub(crate) use middleware::Middleware;
pub(crate) use server::{Listener, Proxy};
pub(crate) use unread_body::hold_until_sent;
