//! The client for admission, conversion, authentication, authorization and audit webhooks.
//!
//! Invariants: a webhook receives a certificate or a token only if one is configured for it; a Service is reached
//! through a ready endpoint, so the host needs no proxy rules; every call has a deadline; every response is decoded
//! by [`response`], which accepts what client-go accepts.

pub(crate) mod client;
mod errors;
pub(crate) mod go_json;
pub(crate) mod identity;
mod kubeconfig;
pub(crate) mod remote;
pub(crate) mod response;
pub(crate) mod review;
pub(crate) mod target;

pub(crate) use client::{CallError, Clients};
pub(crate) use identity::Identities;
pub(crate) use remote::{RemoteWebhook, RetryPolicy};
pub(crate) use target::Target;

#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
