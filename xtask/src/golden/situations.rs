//! Replays situations against a control plane without nodes.

use super::{Options, replay};
use crate::cluster::Cluster;

const DEFAULT_JOBS: u8 = 4;

/// The flags of the recording (see `tests/golden/README.md`) that Trireme's controllers implement.
const CONTROLLER_FLAGS: [&str; 9] = [
    "cluster-cidr=10.128.0.0/9",
    "node-monitor-grace-period=6s",
    "node-monitor-period=1s",
    "node-startup-grace-period=10s",
    "node-eviction-rate=100",
    "secondary-node-eviction-rate=100",
    "terminated-pod-gc-threshold=60",
    "resource-quota-sync-period=5s",
    "namespace-sync-period=5s",
];

pub(super) fn replay(options: &Options) -> anyhow::Result<()> {
    let mut command = replay::of_groups("situations", options)?;
    let parts = ["--only=store,apiserver,controllers,scheduler", "--nodes=0"].map(str::to_owned);
    let flags = CONTROLLER_FLAGS.map(|flag| format!("--set=controllers.{flag}"));
    let cluster = Cluster::up(parts.iter().chain(&flags))?;
    command.arg("--kubeconfig").arg(cluster.kubeconfig());
    command.arg(format!("--jobs={}", options.jobs.unwrap_or(DEFAULT_JOBS)));
    options.check("situations", &replay::results(&mut command)?)
}
