//! The worker of a Pod: an actor that runs one [`sync`] at a time.

mod actor;
mod deadline;
mod executor;
mod stop;
pub(crate) mod sync;
mod trace;
mod tracker;

pub(crate) use actor::{OnTerminated, SyncRequest, Worker, spawn};
