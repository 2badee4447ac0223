//! The gRPC and REST transports.

pub(crate) mod grpc;
mod grpc_stub;
mod grpc_watch;
mod interface;
mod json_lines;
pub(crate) mod rest;

pub use interface::{Answer, Item, Listed, RawEvent, RawObject, Request, WatchStream};
pub(crate) use interface::{Progress, Transport};
