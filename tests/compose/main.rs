//! Tests of `docker-compose.yml` as users start it, and of the bus against NATS.
//!
//! They need a Docker Engine that has the file's images and whose published ports are reachable. `cargo xtask compose`
//! runs them in a private one. All but the bus tests share one stack, which the first test starts and each test leaves
//! intact.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "tests fail by panicking")]

mod apply;
mod backup;
mod bus;
mod certificates;
mod cloud_database;
mod faults;
mod images;
mod jaeger;
mod load_balancer;
mod migrations;
mod postgres;
mod recorder_database;
mod registry;
mod restart;
mod scale;
mod slow_store;
mod stack;
mod tutorial;
mod upgrade;
