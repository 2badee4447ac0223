//! Benchmarks of a one-node cluster that runs real containers: [`idle`], [`pods`] and [`down`].
//!
//! Every side starts with `trireme up`. A baseline then stops all but containerd, so that it has the same runtime
//! configuration, images and CNI plugins.

mod cri;
pub(crate) mod down;
pub(crate) mod idle;
mod kubelet;
mod kubernetes;
pub(crate) mod pods;

use std::{fs, path::PathBuf, process::Command};

use anyhow::{Context as _, ensure};
use serde::Deserialize;
use trireme_testkit::{Cluster, Options, kubectl, trireme_binary};

/// The node's name.
const NODE: &str = "node-1";
/// The process of the container runtime.
const CONTAINERD: &str = "containerd-1";

/// A cluster that `trireme up` started with its defaults.
struct Host {
    cluster: Cluster,
    instance: Instance,
}

/// The cluster's `instance.json`.
#[derive(Deserialize)]
struct Instance {
    id: String,
    /// The first three octets of the bridge's network.
    network: [u8; 3],
}

impl Host {
    fn up() -> anyhow::Result<Self> {
        // The link that `.config/isolate.sh` creates.
        let is_isolated = fs::read_to_string("/proc/net/dev")?.contains("unplugged:");
        ensure!(is_isolated, "this benchmark needs namespaces of its own; run it as root with `cargo xtask bench`");
        let cluster = Cluster::up(Options::default())?;
        let instance = serde_json::from_slice(&fs::read(cluster.state().join("instance.json"))?)?;
        Ok(Self { cluster, instance })
    }

    /// Stops Trireme's services, and leaves containerd and its containers running.
    fn stop_services(&self) -> anyhow::Result<()> {
        let mut services = self.cluster.processes()?;
        services.retain(|name| !["agent", CONTAINERD].contains(&name.as_str()));
        // The API server and the store stop last, since the others use them until they exit.
        let (servers, clients): (Vec<_>, _) =
            services.into_iter().partition(|name| ["apiserver", "store-1"].contains(&name.as_str()));
        for names in [clients, servers] {
            let mut down = Command::new(trireme_binary()?);
            down.args(["down", "--only", &names.join(","), "--state-dir"]).arg(self.cluster.state());
            kubectl::run(down, "")?.ok().context("failed to stop Trireme's services")?;
        }
        Ok(())
    }

    /// The URL of containerd's socket.
    fn runtime_endpoint(&self) -> String {
        format!("unix:///run/trireme/{}/{CONTAINERD}.sock", self.instance.id)
    }

    /// The parent cgroup of the node's Pods. `trireme down` removes it.
    fn cgroup(&self) -> String {
        format!("trireme-{}-n1", self.instance.id)
    }

    /// A directory for a baseline's files. `trireme down` unmounts everything below it.
    fn baseline_dir(&self) -> PathBuf {
        self.cluster.state().join("nodes/1/baseline")
    }

    fn node_address(&self) -> String {
        let [a, b, c] = self.instance.network;
        format!("{a}.{b}.{c}.1")
    }
}
