//! Image pulls: pull policy, registry credentials, and which Pods may use an image that is already on the node.

pub mod keyring;
mod puller;
pub mod records;

#[doc(hidden)]
pub use super::failure::StartError as Refused;
pub use puller::{Puller, Pulls};
