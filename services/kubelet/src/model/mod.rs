//! Accessors, arithmetic and small types of Pods, without I/O.

pub(crate) mod backoff;
pub(crate) mod downward;
pub(crate) mod expand;
pub(crate) mod failure;
pub(crate) mod qos;
pub(crate) mod rejection;
pub(crate) mod resources;
pub(crate) mod view;

/// The shortest time between SIGTERM and SIGKILL.
pub(crate) const MINIMUM_GRACE_SECONDS: i64 = 2;
