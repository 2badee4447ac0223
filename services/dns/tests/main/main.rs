//! Tests of the cluster's names and of the wire protocol.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "test helpers may panic")]

mod names;
mod objects;
mod wire;
