//! Replays situations (recorded controller and scheduler scenarios) against a control plane without nodes.

use super::{Options, address, pass_list_file, replay};
use crate::cluster::Cluster;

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
const LEASE_FLAGS: [&str; 2] = ["--set=controllers.claim-duration=30s", "--set=scheduler.claim-duration=30s"];

pub(super) fn replay(options: &Options) -> anyhow::Result<()> {
    let mut command = replay::command_for_groups("situations", options)?;
    let arguments = ["--only=store,apiserver,controllers,scheduler", "--nodes=0"].into_iter().chain(LEASE_FLAGS);
    let arguments: Vec<_> = arguments.map(str::to_owned).collect();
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
    options.check("situations", &replay::run_cases(&mut command)?)
}
