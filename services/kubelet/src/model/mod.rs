//! Accessors, arithmetic and small types of Pods, without I/O.

pub mod backoff;
pub mod downward;
pub mod expand;
pub mod failure;
pub mod qos;
pub mod resources;
pub mod view;

/// The shortest time between SIGTERM and SIGKILL.
pub const MINIMUM_GRACE_SECONDS: i64 = 2;
