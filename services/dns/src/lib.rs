//! Cluster DNS: serves Services and Pods by Kubernetes' DNS-based service discovery 1.1.0, and forwards other names.
//!
//! [`zone`] computes records from the objects that [`view`] looks up; both are pure. [`server`] handles the protocol,
//! [`forward`] queries upstream resolvers, and [`register`] makes this instance an endpoint of the DNS Service.
//!
//! Each query reads immutable snapshots: the informers' stores (Services, EndpointSlices, Namespaces, and Pods for
//! `--pod-names=verified`), and the merged endpoints that the zone's actor publishes (`writer`). The revision that they
//! all reflect is reported in a Lease ([`trireme_client::synced`]).
//!
//! Invariants:
//! - A query never waits for the API server. During an outage the last known records are served.
//! - Until the informers have synced, cluster names get SERVFAIL and not NXDOMAIN, so that clients retry.
//! - An unknown name in the cluster's domain is never forwarded.

mod config;
mod entry;
mod error;
mod forward;
mod hosts;
mod peers;
mod register;
mod run;
mod server;
#[cfg(test)]
mod tests;
mod view;
mod writer;
mod zone;

pub use config::Args;
pub use entry::main;

use error::Error;
