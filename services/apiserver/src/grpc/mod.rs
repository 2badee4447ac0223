//! The gRPC endpoint: Kubernetes verbs over mutual TLS, for the cluster's components.
//!
//! It shares the pipeline with the REST endpoint. Objects travel as the cache's JSON, each with its revision and its
//! cause.

mod body_limit;
mod convert;
mod selections;
mod server;
mod watch;
mod writes;

pub(crate) use server::Listener;
