//! Black-box tests of the harness.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test fails by panicking")]

mod actors;
mod certificates;
mod delegated;
mod endpoints;
mod process;
mod serving;
mod task;
