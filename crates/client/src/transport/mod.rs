//! The gRPC and REST transports.

pub(crate) mod grpc;
mod grpc_stub;
mod grpc_watch;
mod grpc_writes;
mod interface;
pub(crate) mod json_lines;
pub(crate) mod rest;

pub use interface::{Item, ListResponse, RawEvent, RawObject, Request, Response, WatchStream};
pub(crate) use interface::{ProgressRequester, Transport};
