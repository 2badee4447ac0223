//! Evicts Pods when the node runs low on memory, disk or PIDs, and when a Pod exceeds its local storage limits.
//!
//! [`observe`] turns the node's stats into signals, [`monitor`] compares them with the thresholds over time, and
//! [`victim`] chooses a Pod. These and [`storage_limits`] are pure; [`actor`] measures, publishes and evicts.

mod actor;
mod monitor;
mod observe;
mod storage_limits;
mod victim;

pub(crate) use actor::{initial_pressure, start};
