//! The Node object: its registration, its status and its Lease.

mod capabilities;
mod cloud;
mod info;
pub mod lease;
mod machine;
mod register;
pub mod runtime;
mod status;
mod transitions;
mod updater;

pub use machine::discover;
pub(crate) use machine::reserve_surplus;
pub use register::Registration;
