//! The worker of a Pod: an actor that runs one [`sync`] at a time.

mod actor;
mod deadline;
mod executor;
mod stop;
pub mod sync;
mod trace;
mod tracker;

#[doc(hidden)]
pub use actor::OnTerminated as Farewell;
pub use actor::{OnTerminated, SyncRequest, Worker, spawn};

// === Deprecated aliases ===

#[allow(deprecated)]
pub use actor::Wake;
