//! The kubelet: Pods on a node over CRI v1.
//!
//! # Components
//! - The [`sources`] (the API server and a directory of manifests) send Pods to the [`manager`].
//! - The [`manager`] is an actor. It admits each Pod and publishes its [`desired::Desired`] state to a worker.
//! - A [`worker`] is the actor of one Pod. It observes the runtime, plans ([`pod::plan`]), acts and generates the
//!   status ([`pod::status`]). [`probe`] tasks send it their results.
//! - Node-wide actors write statuses, manage [`volumes`], measure usage ([`stats`]), evict Pods and collect garbage.
//! - [`pleg`] reports changes in the runtime, [`node`] maintains the Node and its Lease, and [`server`] serves HTTPS.
//!
//! # Layers
//! A module imports only those before it.
//! 1. Without I/O of their own: `error`, `blocking`, `files`, `host_paths`, `thresholds`, `model`, `capacity`, `pressure`.
//! 2. The node's interfaces: `cri`, `runtime_health`, `logs`, `log_rotation`, `pleg`, `api`, `cgroup`, `sockets`,
//!    `unix_grpc`, `plugins`, `csi`, `volumes`, `dra`, `devices`, `device_health`, `waits`.
//! 3. Decisions about one Pod: `admission`, `desired`, `probe`, `pod`.
//! 4. What the workers share: `config`, `certificates`, `stats`, `host`.
//! 5. Running Pods: `containers`, `worker`, `mirror`, `manager`, `sources`.
//! 6. The node as a whole: `node`, `node_setup`, `loopback`, `gc`, `eviction`, `server`, `pod_resources`, `run`.
//!
//! # Invariants
//! - The runtime is the source of truth. A worker holds no state that it cannot recover, so containers keep running
//!   when the kubelet restarts and are adopted by their labels.
//! - While the API server is unavailable, Pods keep running and are probed and restarted. Only the latest status of
//!   each is written afterwards.
//! - A Pod is deleted from the API only after all its resources have been removed from the node.
//! - Without a kubeconfig the kubelet is standalone and runs only static Pods.

mod admission;
mod api;
mod blocking;
mod capacity;
mod certificates;
mod cgroup;
mod config;
mod containers;
mod cri;
mod csi;
mod desired;
mod device_health;
mod devices;
mod dra;
mod entry;
mod error;
mod eviction;
mod files;
mod gc;
mod host;
mod host_paths;
#[cfg(test)]
mod layers;
mod log_rotation;
mod logs;
mod loopback;
mod manager;
mod mirror;
mod model;
mod node;
mod node_setup;
mod pleg;
mod plugins;
mod pod;
mod pod_resources;
mod pressure;
mod probe;
mod run;
mod runtime_health;
mod server;
mod sockets;
mod sources;
mod stats;
#[cfg(test)]
mod tests;
mod thresholds;
mod unix_grpc;
mod volumes;
mod waits;
mod worker;

pub use config::Flags;
pub use entry::main;
