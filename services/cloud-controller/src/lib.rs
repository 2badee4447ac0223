//! The cloud-controller-manager: connects Services and Nodes to the infrastructure below the cluster.
//!
//! | module | concern |
//! |---|---|
//! | `provider` | the interfaces of a cloud provider |
//! | `controllers` | the service, node, node lifecycle, node pool and route controllers, which know only those interfaces |
//! | `local` | the provider for nodes that share a host or a network |
//! | [`inventory`] | the files through which `trireme up` and `trireme node` report their instances to that provider |
//!
//! Invariants:
//! - Provider calls cannot be fenced, so each is idempotent by the object's UID.
//! - An address in a Service's status is never given to another Service, regardless of the database's contents.
//! - A load balancer neither gets nor keeps an address that a Node has.
//! - A Node is deleted only if it is not Ready and its instance is known to be removed.

mod address_pool;
mod config;
mod controllers;
mod local;
mod objects;
mod provider;
mod run;

pub use config::Args;
pub use run::main;

#[cfg(test)]
fn from_json<T: serde::de::DeserializeOwned>(value: &serde_json::Value) -> T {
    serde_json::from_slice(value.to_string().as_bytes()).unwrap()
}
