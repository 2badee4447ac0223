//! Replays situations (recorded controller and scheduler scenarios) against a control plane without nodes.

use super::fast_path::{Replicas, Report};
use super::{Options, address, pass_list_file, replay};
use crate::{cluster::Cluster, run::combine_errors};

const DEFAULT_JOBS: u8 = 8;
const DEFAULT_WORKERS: u8 = 4;

/// The flags used for the recording (see `tests/golden/README.md`) that Trireme's controllers implement. Only the node
/// grace period is longer, so that a busy machine does not make a simulated kubelet miss it.
const CONTROLLER_FLAGS: [&str; 9] = [
    "cluster-cidr=10.128.0.0/9",
    "node-monitor-grace-period=30s",
    "node-monitor-period=1s",
    "node-startup-grace-period=10s",
    "node-eviction-rate=100",
    "secondary-node-eviction-rate=100",
    "terminated-pod-gc-threshold=60",
    "resource-quota-sync-period=5s",
    "namespace-sync-period=5s",
];

/// No situation tests a failover, and a busy machine must not cause one.
const LEASE_FLAGS: [&str; 2] = ["--set=controllers.lease-duration=30s", "--set=scheduler.lease-duration=30s"];

/// A situation in which one ReplicaSet creates enough Pods for the whole fast path to apply.
const MANY_REPLICAS: &str = "deployment-proportional-scale";

pub(super) fn replay(options: &Options) -> anyhow::Result<()> {
    let mut command = replay::command_for_groups("situations", options)?;
    let arguments = ["--only=store,apiserver,controllers,scheduler", "--nodes=0"].into_iter().chain(LEASE_FLAGS);
    let report = Report::new()?;
    let arguments: Vec<_> = arguments.map(str::to_owned).chain([report.flag()]).collect();
    let flags = CONTROLLER_FLAGS.map(|flag| format!("--set=controllers.{flag}"));
    let workers = options.workers.unwrap_or(DEFAULT_WORKERS);
    let cluster = Cluster::up(arguments.iter().chain(&flags).chain([&format!("--controllers={workers}")]))?;
    for n in 1..=workers {
        command.arg("--metrics").arg(address(&cluster, "controllers", n, "")?);
    }
    if !options.update {
        command.arg("--pass-list").arg(pass_list_file("situations"));
    }
    command.arg("--kubeconfig").arg(cluster.kubeconfig());
    command.arg(format!("--jobs={}", options.jobs.unwrap_or(DEFAULT_JOBS)));
    let results = replay::run_cases(&mut command)?;

    let has_replicas = options.is_complete() || results.contains_key(MANY_REPLICAS);
    let replicas = if has_replicas { Replicas::Required } else { Replicas::Optional };
    combine_errors([report.check("situations", replicas), options.check("situations", &results)])
}
