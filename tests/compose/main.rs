//! `docker-compose.yml`, as users start it, and NATS as the bus meets it.
//!
//! They need a Docker Engine that has the file's images and whose published ports can be reached: `cargo xtask compose` runs
//! them in one of its own. All but the bus' share one stack, which the first brings up and each leaves whole.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test that cannot go on ends")]

mod apply;
mod bus;
mod certificates;
mod cloud_database;
mod faults;
mod images;
mod jaeger;
mod life;
mod load_balancer;
mod postgres;
mod recorder_database;
mod registry;
mod scale;
mod stack;
