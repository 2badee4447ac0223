//! An external provisioner that backs PersistentVolumes with directories. One instance runs on each node.
//!
//! | module | concern |
//! |---|---|
//! | `plan` | decides what a claim or a volume needs; pure |
//! | `provision`, `reclaim` | the two controllers that carry those decisions out |
//! | `directories` | the actor that creates and removes directories |
//! | `install` | the default StorageClass and the CSIDriver |
//!
//! Invariants:
//! - A directory is created before its volume and removed before it, and each step can be repeated after a crash.
//! - Data is removed only for a Released volume with the Delete policy that this node provisioned.
//! - Nothing outside the volume directory is touched, whatever a volume's handle says or a Pod wrote.

mod config;
mod directories;
mod install;
mod plan;
mod provision;
mod reclaim;
mod run;

pub use config::Args;
pub use run::main;

/// The name of the provisioner and of its CSIDriver.
const PROVISIONER: &str = trireme_client::csi::LOCAL_PATH_DRIVER;

#[cfg(test)]
fn from_json<T: serde::de::DeserializeOwned>(value: &serde_json::Value) -> T {
    serde_json::from_slice(value.to_string().as_bytes()).unwrap()
}
