//! Parses a request's options and body as Kubernetes does, with the same error messages.

pub(crate) mod bodies;
pub(crate) mod controller_revision;
pub(crate) mod decode;
mod delete_body;
pub(crate) mod delete_options;
pub(crate) mod limits;
pub(crate) mod measure;
pub(crate) mod options;
pub(crate) mod text;
