//! Tests of the proxy: golden scripts, and real traffic through real rules.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test fails by panicking")]

mod golden;
mod objects;
mod topology;
mod traffic;
