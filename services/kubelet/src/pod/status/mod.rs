//! The status of a Pod: [`generate`] and [`conditions`] compute it, and the [`reporter`] writes it to the API server.

pub mod conditions;
mod generate;
pub mod reporter;
pub(super) mod write_tracker;

pub use super::failure::StartFailure;
pub use generate::*;
