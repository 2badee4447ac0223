//! The kubelet against a real containerd, without an API server.
//!
//! These tests start the `trireme` binary, so run them with `cargo xtask test --only system`, which builds it.
#![allow(clippy::print_stderr, reason = "the log of a kubelet that failed a test")]

mod cri;
mod node;
mod rejected;
mod restarts;
mod standalone;
