//! Cluster DNS: the names of Services and Pods as Kubernetes' DNS-based service discovery 1.1.0 has them, and the names of
//! others by the resolvers of this machine.
//!
//! [`zone`] says what a name holds, out of the objects that [`view`] finds by index; both are pure. [`server`] puts that on
//! the wire, [`forward`] asks others. [`register`] makes this instance an endpoint of the Service that Pods ask.
//!
//! Actors: one informer a kind (Services, EndpointSlices, Namespaces, and Pods only for `--pod-names=verified`), which
//! alone writes its store; the server, a task a question; one task that keeps to the resolv.conf; the registrar; and one
//! that tells in a Lease how far the informers are ([`trireme_client::synced`]). There is no state between question and
//! stores, so no answer is older than what the informers know.
//!
//! Invariants:
//! - A question never waits for the API server. While it is away, answers are as they were.
//! - Before everything was listed once, no name of the cluster is denied: the answer is a failure, which clients ask again.
//! - What the cluster has no name for within its domain is denied here and asked nowhere else.

mod config;
mod entry;
mod error;
pub mod forward;
pub mod register;
mod run;
pub mod server;
pub mod view;
pub mod zone;

pub use config::Args;
pub use entry::main;
pub use error::Error;
pub use run::run;
