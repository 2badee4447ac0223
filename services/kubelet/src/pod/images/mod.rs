//! Image pulls: pull policy, registry credentials, and which Pods may use an image that is already on the node.

pub mod keyring;
pub(crate) mod node_logins;
mod puller;
mod queue;
pub mod records;

pub use crate::compat::pod_images::*;
pub use puller::{Puller, Pulls};
