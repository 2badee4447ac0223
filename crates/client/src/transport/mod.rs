//! The gRPC and REST transports.

pub(crate) mod grpc;
mod grpc_stub;
mod grpc_watch;
mod interface;
mod json_lines;
pub(crate) mod rest;

pub use interface::{Item, ListResponse, RawEvent, RawObject, Request, Response, WatchStream};
pub(crate) use interface::{ProgressRequester, Transport};

// === Deprecated aliases ===

#[allow(deprecated)]
pub use {interface::Answer, interface::Listed};
