//! Translates a Pod into the sandbox and container configs of the CRI.

pub mod container;
pub mod dns;
pub mod downward;
pub mod env;
mod env_file;
pub(crate) mod image_volumes;
pub mod sandbox;
pub mod security;
pub(super) mod termination;
pub(super) mod user_namespace;
