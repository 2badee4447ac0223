//! The status of a Pod: [`generate`] and [`conditions`] compute it, and the [`reporter`] writes it to the API server.

pub(crate) mod conditions;
mod generate;
pub(crate) mod reporter;
pub(crate) mod write_tracker;

pub(crate) use generate::*;
