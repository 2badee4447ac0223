//! The types and traits that the server's modules share: requests, users, stored objects, and their readers and
//! writers.
//!
//! It imports no other module of the server, so all of them can import it.

pub(crate) mod audit;
mod client_chain;
pub(crate) mod context;
pub(crate) mod credentials;
pub(crate) mod derived;
pub(crate) mod info;
pub(crate) mod objects;
mod pairs;
pub(crate) mod request;
pub(crate) mod stored;
pub(crate) mod testing;
pub(crate) mod trace;
pub(crate) mod user;
mod warnings;

pub(crate) use client_chain::ClientChain;
pub(crate) use context::Context;
pub(crate) use credentials::{Authenticated, Credentials};
pub(crate) use derived::Derived;
pub(crate) use info::RequestInfo;
pub(crate) use objects::{Documents, LinkedWrite, LinkedWrites, Objects, Reader};
pub(crate) use pairs::{Pairs, Strings};
pub(crate) use request::Request;
pub(crate) use request::{Body, DocumentResponse, RawResponse};
pub(crate) use stored::{Stored, TypeMeta};
pub(crate) use user::UserInfo;
