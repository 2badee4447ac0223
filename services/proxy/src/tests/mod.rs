//! Tests of the proxy: golden scripts, and real traffic through real rules.

mod golden;
mod objects;
mod restarts;
mod topology;
mod traffic;
