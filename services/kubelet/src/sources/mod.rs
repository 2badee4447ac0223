//! Where Pods come from: the API server and manifests of this node.

pub(crate) mod api;
pub(crate) mod file;
mod manifest;
