//! The Node object: its registration, its status and its Lease.

mod capabilities;
mod cloud;
mod extended;
mod info;
pub mod lease;
mod machine;
mod register;
mod status;
mod transitions;
mod updater;

pub use machine::discover;
pub(crate) use machine::{meminfo, reserve_surplus};
pub use register::Registration;

/// The health of the container runtime.
pub mod runtime {
    pub use crate::runtime_health::*;
}
