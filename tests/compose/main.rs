//! Tests of `docker-compose.yml` as users start it, and of the bus against NATS.
//!
//! They need a Docker Engine that has the file's images and whose published ports are reachable. `cargo xtask compose`
//! runs them in a private one. The tests of `bus`, `cloud_database`, `migrations`, `one_container` and
//! `recorder_database` start their own servers and can run at any time. The others share one stack, which the first
//! test starts and each test leaves intact, so they must run one at a time.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "tests fail by panicking")]

mod apply;
mod backup;
mod balancer;
mod bus;
mod certificates;
mod cloud_database;
mod faults;
mod images;
mod jaeger;
mod load_balancer;
mod main_use;
mod manual;
mod migrations;
mod monitoring;
mod one_container;
#[path = "../pages/mod.rs"]
mod pages;
mod postgres;
mod published_images;
mod recorder_database;
mod registry;
mod replacements;
mod restart;
mod scale;
mod slow_store;
mod stack;
mod tutorial;
mod upgrade;
