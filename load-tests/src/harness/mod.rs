//! The parts that the comparisons with Kubernetes share.

pub(crate) mod client;
pub(crate) mod machine;
pub(crate) mod server;
pub(crate) mod table;
