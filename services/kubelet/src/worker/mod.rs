//! The worker of a Pod: an actor that runs one [`sync`] at a time.

mod actor;
mod deadline;
mod executor;
mod stop;
pub mod sync;
mod trace;
mod tracker;

pub use crate::compat::pod_worker::*;
pub use actor::{OnTerminated, SyncRequest, Worker, spawn};
