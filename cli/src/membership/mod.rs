//! The machines of a control plane, as the store and the cluster's ConfigMap list them.

pub(crate) mod forget;
pub(crate) mod registry;
pub(crate) mod store;
pub(crate) mod survey;
pub(crate) mod tolerance;
