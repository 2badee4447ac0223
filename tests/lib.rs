//! End-to-end tests: `e2e/` starts clusters with `trireme up`, and `compose/` with Docker Compose. This library has the
//! checks that both share (no acknowledged write is lost, and the trace of an apply is complete), a helper that
//! requests a user certificate, and a client for waits.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "tests fail by panicking")]

pub mod api;
pub mod certificates;
pub mod history;
pub mod trace;
