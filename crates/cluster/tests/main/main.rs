//! Compares the planner's command lines with recorded ones, the Compose file and the Helm chart.
#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

mod deployments;
mod machines;
mod recorded;
