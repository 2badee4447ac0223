//! Translates a Pod into the sandbox and container configs of the CRI.

pub mod container;
pub mod dns;
pub mod env;
mod env_file;
pub mod sandbox;
pub mod security;
pub(crate) mod termination;
pub(crate) mod user_namespace;

pub use crate::model::downward;
