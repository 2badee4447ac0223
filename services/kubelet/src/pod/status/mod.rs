//! The status of a Pod: [`generate`] and [`conditions`] compute it, and the [`reporter`] writes it to the API server.

pub mod conditions;
mod generate;
pub mod reporter;
pub(crate) mod write_tracker;

pub use super::failure::StartFailure;
pub use crate::compat::pod_status::*;
pub use generate::*;
