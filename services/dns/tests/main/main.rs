//! Tests of the cluster's names and of the wire protocol.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "helpers of tests may fail like tests")]

mod names;
mod objects;
mod wire;
