//! Decides what to start and what to kill. Everything here is a pure function.

mod planner;
pub(crate) mod resize;
pub(crate) mod restart;

pub(crate) use planner::*;
