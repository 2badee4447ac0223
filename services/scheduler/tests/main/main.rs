//! Integration tests of the scheduler.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "tests fail by panicking")]

mod scenarios;
