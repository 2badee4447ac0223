//! `trireme down --node`: removes one node, while the rest of the cluster keeps running.

use anyhow::{Context as _, ensure};
use trireme_cloud_controller::inventory;

use super::{stop_pods, unmount_below};
use crate::{cgroup, cri, errors::Errors, host, process, state::StateDir, terminal};

/// Stops the node's processes and Pods, and takes it out of the cluster and the cloud-controller's inventory.
pub(super) fn remove(state: &StateDir, name: &str) -> anyhow::Result<()> {
    let mut cluster = state.cluster()?.with_context(|| format!("there is no cluster in {}", state.root().display()))?;
    let n = cluster.nodes.keys().copied().find(|n| name == format!("node-{n}"));
    let n = n.with_context(|| format!("the cluster has no node {name:?}; `trireme status` lists its nodes"))?;
    ensure!(n != 1, "node-1 cannot be removed; `trireme down` stops the whole cluster");
    ensure!(host::is_root(), "removing a node needs root");
    // The ID in a copied directory names the original's namespaces and cgroups.
    ensure!(cluster.id == state.id(), "the state directory was moved or copied; run `trireme up` first");

    process::stop(state, &["kubelet", "proxy", "network", "local-path"].map(|service| format!("{service}-{n}")))?;
    let mut errors = Errors::default();
    let runtime = [format!("containerd-{n}")];
    stop_pods(state, &runtime, &mut errors);
    errors.record(process::stop(state, &runtime));
    let stopped = errors.record(cgroup::kill_node(&cluster.id, n, cri::MAX_GRACE_PERIOD)).unwrap_or_default();
    errors.record(unmount_below(&[state.node_dir(n), state.run_dir().join(&runtime[0])]));
    host::remove_pod_netns(&stopped.namespaces, &mut errors);
    errors.record(host::disconnect_node(&cluster, n));
    // Its Pods must not start elsewhere while they may still run here.
    errors.into_result()?;

    inventory::deregister(&state.inventory_dir(), name)?;
    cluster.nodes.remove(&n);
    state.write_cluster(&cluster)?;
    terminal::line(format_args!("Removed {name}. The cloud-controller deletes its Node once that is NotReady."))
}
