//! Translates a Pod into the sandbox and container configs of the CRI.

pub(crate) mod container;
pub(crate) mod dns;
pub(crate) mod env;
mod env_file;
pub(crate) mod sandbox;
pub(crate) mod security;
pub(crate) mod termination;
pub(crate) mod user_namespace;
