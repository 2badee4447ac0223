//! Tests of the node image, with unmodified releases of kind. `cargo xtask kind test` builds the image, and runs them one
//! at a time in a private Docker Engine.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "tests fail by panicking")]

mod cluster;
mod configuration;
mod control_planes;
mod defaults;
mod features;
mod lesson;
