//! Black-box tests of the store, with real processes, mutual TLS and `kill -9`.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test fails by panicking")]
#![allow(clippy::print_stdout, reason = "shown for tests that fail")]

mod cluster;
mod compaction;
mod export;
mod history;
mod membership;
mod restore;
mod rollback;
mod single;
mod support;
mod trace;
mod watch;
