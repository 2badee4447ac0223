//! Decides what to start and what to kill. Everything here is a pure function.

mod planner;
pub(crate) mod resize;
pub mod restart;

pub use crate::compat::pod_plan::*;
pub use planner::*;
