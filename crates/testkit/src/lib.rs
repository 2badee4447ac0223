//! Test support: a real cluster, real kubectl and a real OTLP collector.
//!
//! - [`Cluster`]: a dedicated instance in a temporary state directory, started by `trireme up` and stopped when
//!   dropped. Its processes can be killed and restarted.
//! - [`kubectl`] and [`Cluster::kubectl`]: the unmodified kubectl, with its output and exit code.
//! - [`installed()`]: the location of the binaries that tests drive a cluster with.
//! - [`golden()`]: the directory with upstream's protobuf fixtures and API documents.
//! - [`Collector`]: receives spans over OTLP and groups them by trace.
//! - [`MockApi`]: an in-memory API server, for testing a service's loop without a cluster.
//! - [`netns`]: network namespaces that simulate nodes, Pods and external hosts.
//! - [`poll`]: waits for a condition with a deadline. Nothing here sleeps instead of polling.
//! - [`ports`]: reserves ports for processes before they start.
//! - [`released`]: compares an interface with the list that the last release has recorded.

mod cluster;
mod collector;
mod golden;
mod installed;
pub mod kubectl;
mod mock_api;
pub mod netns;
pub mod poll;
pub mod ports;
pub mod released;

pub use cluster::{Cluster, Options, trireme_binary};
pub use collector::{Collector, Span};
pub use golden::golden;
pub use installed::installed;
pub use kubectl::Output;
pub use mock_api::MockApi;
