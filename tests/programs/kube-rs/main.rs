//! A controller and an admission webhook that use kube-rs as its examples do. `cargo xtask programs` runs them in Pods.
#![allow(clippy::print_stderr, reason = "a container's log explains a failed check")]

mod controller;
mod webhook;

use anyhow::bail;

fn main() -> anyhow::Result<()> {
    actix_web::rt::System::new().block_on(async {
        match std::env::args().nth(1).as_deref() {
            Some("controller") => controller::run().await,
            Some("webhook") => webhook::serve().await,
            _ => bail!("usage: kube-rs controller|webhook"),
        }
    })
}
