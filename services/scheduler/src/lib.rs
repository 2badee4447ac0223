//! The scheduler: assigns a node to every Pod that has none.
//!
//! The core is pure: it takes a Pod and a [`snapshot`] of the cluster, and returns a node or a [`diagnosis`]. The
//! [`algorithm`] runs the filter and score [`plugins`], and [`preemption`] selects victims. Pending Pods are in the
//! [`queue`], and nodes with their bound and assumed Pods in the [`cache`]; both are plain data.
//!
//! An attempt does not visit the cluster's Pods. The snapshot keeps counts per topology domain up to date, and the
//! `equivalence` cache reuses per-node results among identical Pods.
//!
//! One supervised actor (`driver`) owns the queue and the cache. It receives informer events, schedules one Pod at a
//! time, and never waits for the network: bindings and status updates are written by tasks.
//!
//! The `autoscaler` sizes NodePools with the same filters, and `devices` allocates ResourceClaims.
//!
//! Invariants:
//! - Only the holder of the lease schedules, and only once its informers have caught up with that lease. All its writes
//!   are fenced, and losing the lease pauses it.
//! - A Pod is assumed in the cache before its binding is written, and forgotten if that fails, so two Pods never get
//!   the same resources.
//! - An unschedulable Pod is retried after an event that may help it, and after five minutes in any case.
//!
//! Not implemented: extenders, profiles, resizing in place.

mod algorithm;
mod autoscaler;
mod cache;
mod config;
mod devices;
mod diagnosis;
mod driver;
mod entry;
mod equivalence;
mod error;
mod framework;
mod hints;
#[cfg(test)]
mod incremental_tests;
mod lru;
mod model;
mod plugins;
mod preemption;
mod queue;
#[cfg(test)]
mod scenario_tests;
mod snapshot;
#[cfg(test)]
mod testing;

pub use config::Config;
pub use entry::main;

use error::Error;
use trireme_client::{Client, Clock, ShardLease, Tasks, delegation, leases};
use trireme_monitoring::{Component, Publisher};
use trireme_service::Context;
use trireme_service::health::Scope;

/// Runs the scheduler until shutdown.
async fn run(context: Context, config: Config) -> Result<(), Error> {
    let client = Client::new(trireme_client::Config::from_args(&config.client, "kube-scheduler")?)?;
    let tasks = Tasks::from(context.tasks.clone());
    client.record_spans(&tasks);
    client.report_actors(&tasks);
    let reachable = context.health.add_manual_check("apiserver", Scope::Ready);
    reachable.fail("waiting for the API server");
    let guard = delegation::guard(&config.serving, &tasks)?;
    context.serve_secure_endpoints(&config.serving, config.secure_port, guard).await?;
    if let Some(address) = config.metrics_advertise_address {
        Publisher::new(Component::SCHEDULER, address).start(&context, &client);
    }

    let host_name = trireme_service::hostname()?;
    let settings = leases::Settings::single("trireme-scheduler-0", host_name.clone()).duration(config.lease_duration);
    let lease = ShardLease::start(&client, settings, &tasks);
    let _scheduler = driver::Scheduler::start(driver::Dependencies {
        client: client.clone(),
        lease,
        clock: Clock::system(),
        tasks: tasks.clone(),
        scheduler_name: config.scheduler_name,
        host_name,
        sizes_pools: config.node_pools == Some(true),
        trace_window: config.trace_window,
    });
    let reached = context.shutdown.run_until_cancelled(client.wait_until_reachable()).await;
    if reached.is_some() {
        reachable.pass();
    }
    context.shutdown.cancelled().await;
    Ok(())
}
