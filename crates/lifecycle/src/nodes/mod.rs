//! Adds and removes single nodes, while the rest of the cluster keeps running.

pub mod pooled;

use anyhow::{Context as _, ensure};
use trireme_cluster::{COMPONENTS, Scope, service_name};
use trireme_machine::{
    errors::Errors,
    host::{self, cgroup},
    inventory,
    state::{LocalCluster, StateDir},
    teardown::{self, cri},
};

use crate::supervision;

/// Stops the node's processes and Pods, and takes it out of the cluster and the cloud-controller's inventory. Returns
/// what happens to its Node.
pub fn remove(state: &StateDir, name: &str) -> anyhow::Result<String> {
    let mut cluster = state.cluster()?.with_context(|| format!("there is no cluster in {}", state.root().display()))?;
    ensure!(
        state.spec()?.is_none_or(|spec| spec.simulated_nodes == 0),
        "the nodes are simulated; run `up` with a lower --simulated-nodes, and then `kubectl delete node {name}`"
    );
    ensure!(cluster.pooled_number(name).is_none(), "{name} belongs to a NodePool; use `kubectl scale nodepool`");
    let n = cluster.nodes.keys().copied().find(|n| name == cluster.node_name(*n));
    let n = n.with_context(|| format!("the cluster has no node {name:?}; `trireme status` lists its nodes"))?;
    ensure!(n != 1, "node-1 cannot be removed; `trireme down` stops the whole cluster");
    ensure!(host::is_root(), "removing a node needs root");
    // The ID in a copied directory names the original's namespaces and cgroups.
    ensure!(cluster.id == state.id(), "the state directory was moved or copied; run `trireme up` first");

    stop(state, &cluster, n)?;
    cluster.nodes.remove(&n);
    state.write_cluster(&cluster)?;
    if let Some(mut spec) = state.spec()? {
        spec.nodes = spec.nodes.min(n - 1);
        state.write_spec(&spec)?;
    }
    Ok(match cluster.member {
        Some(_) => format!("Removed {name}. Delete its Node with `kubectl delete node {name}`."),
        None => format!("Removed {name}. The cloud-controller deletes its Node once that is NotReady."),
    })
}

/// Stops the processes and Pods of node `n`, and takes it out of the inventory.
fn stop(state: &StateDir, cluster: &LocalCluster, n: u8) -> anyhow::Result<()> {
    let names = COMPONENTS.iter().filter(|component| component.scope == Scope::Node).map(|c| c.process_name(n));
    let (names, processes) = (Vec::from_iter(names), state.processes());
    supervision::withdraw(state, &names)?;
    let (runtime, services): (Vec<_>, Vec<_>) = names.into_iter().partition(|name| service_name(name) == "containerd");
    processes.stop(&services)?;
    let mut errors = Errors::default();
    teardown::stop_pods(&processes, &runtime, |_| Some(state.socket(n)), &mut errors);
    errors.record(processes.stop(&runtime));
    let stopped = errors.record(cgroup::kill_node(&cluster.id, n, cri::MAX_GRACE_PERIOD)).unwrap_or_default();
    errors.record(teardown::unmount_below(&teardown::own_mounts(&state.node_dir(n))));
    errors.record(teardown::unmount_below(&[state.socket(n).with_extension("")]));
    host::remove_pod_netns(&stopped.namespaces, &mut errors);
    errors.record(host::disconnect_node(cluster, n));
    // Its Pods must not start elsewhere while they may still run here.
    errors.into_result()?;

    inventory::deregister(&state.inventory_dir(), &cluster.node_name(n))
}
