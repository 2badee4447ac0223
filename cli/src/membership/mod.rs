//! The machines of a control plane, as the store and the cluster's ConfigMap list them.

pub(crate) mod registry;
pub(crate) mod store;
pub(crate) mod tolerance;
