//! Tests telemetry as a collector sees it. There is only one test, since `init` is process-wide.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test fails by panicking")]

mod collector;
mod hops;
