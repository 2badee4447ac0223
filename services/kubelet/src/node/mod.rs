//! The Node object: its registration, its status and its Lease.

mod capabilities;
mod cloud;
mod extended;
mod info;
pub(crate) mod lease;
mod machine;
mod register;
mod status;
mod transitions;
mod updater;

pub(crate) use machine::discover;
pub(crate) use machine::{meminfo, reserve_surplus};
pub(crate) use register::Registration;
