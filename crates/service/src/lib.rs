//! The runtime that all services share.
//!
//! - [`parse`] reads flags and an optional configuration file; [`CommonArgs`] are the flags that all services share.
//! - [`Launcher`] sets up the runtime, TLS, telemetry, signal handling and graceful shutdown, and passes a [`Context`].
//! - [`tasks::Tasks`] runs named background tasks, each with a panic policy.
//! - [`actor`] runs supervised actors.
//! - [`Backoff`], [`rate_limit`] and [`cache`] are the retry delays, token buckets and LRU caches of all services.
//! - [`health::Health`] holds named checks, which [`endpoints`] serves along with metrics and recent spans.
//! - [`ServingArgs`] are the flags of a service that serves only those endpoints.
//! - [`access`] delegates authentication and authorization to the API server.
//! - [`connect`] runs HTTP and gRPC over a connection.
//! - [`tls`] loads and reloads certificates, and identifies peers.
//! - [`kubeconfig`] parses kubeconfig files.
//!
//! Invariants:
//! - A process exits by returning from `main`, after spans are flushed and files closed.
//! - An actor's address stays valid through any number of panics.
//! - Every thread's stack is large enough for the deepest object.
//! - Every queue is bounded.

pub mod access;
pub mod actor;
pub mod args;
pub mod backoff;
pub mod cache;
pub mod connect;
mod context;
pub mod endpoints;
mod error;
mod evicting_tasks;
mod flag_list;
pub mod health;
mod host;
pub mod kubeconfig;
mod limits;
mod memory;
mod process;
pub mod rate_limit;
mod run;
mod scrape;
mod serving;
mod stack;
pub mod tasks;
pub mod tls;

pub use args::{CommonArgs, parse};
pub use backoff::Backoff;
pub use context::Context;
pub use error::Error;
pub use flag_list::list_flags_if_requested;
pub use host::{hostname, node_name, reachable_address};
pub use run::{Launcher, report_startup_error};
pub use serving::ServingArgs;
pub use tokio_util::sync::CancellationToken;

/// The version of Kubernetes that the components implement.
pub const KUBERNETES_VERSION: &str = "v1.37.2";

/// The version that the API server and a Node report. With `TRIREME_NAME_IN_VERSION=true`, its build metadata names this
/// release, as in `v1.37.2+trireme.0.1.3`.
#[must_use]
pub fn reported_version() -> String {
    match std::env::var("TRIREME_NAME_IN_VERSION").as_deref() {
        Ok("true") => format!("{KUBERNETES_VERSION}+trireme.{}", env!("CARGO_PKG_VERSION")),
        _ => KUBERNETES_VERSION.to_owned(),
    }
}
