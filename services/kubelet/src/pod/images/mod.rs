//! Image pulls: pull policy, registry credentials, and which Pods may use an image that is already on the node.

pub(crate) mod keyring;
pub(crate) mod node_logins;
mod puller;
mod queue;
pub(crate) mod records;

pub(crate) use puller::{Puller, Pulls};
