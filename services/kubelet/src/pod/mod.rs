//! Runs Pods, each in a supervised actor of its own.
//!
//! A layer imports only from those listed before it:
//!
//! 1. `helpers`: accessors and small types, re-exported here ([`view`], [`resources`], [`desired`], …).
//! 2. [`images`] pulls images, and [`spec`] builds the CRI configs.
//! 3. [`plan`] decides what to start and to kill.
//! 4. [`status`] computes and reports the Pod's status, and `runtime` starts and kills containers.
//! 5. [`worker`] runs the loop: observe, plan, execute, report.

#[cfg(test)]
mod field_tests;
mod helpers;
pub mod images;
pub mod plan;
pub(crate) mod runtime;
pub mod spec;
pub mod status;
pub mod worker;

pub use crate::compat::pod::*;
pub use helpers::{backoff, desired, expand, failure, qos, resources, view};

/// The shortest time between SIGTERM and SIGKILL.
pub const MINIMUM_GRACE_SECONDS: i64 = 2;
