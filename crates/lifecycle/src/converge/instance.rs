//! Updates `instance.json`: the nodes of this host and their network.

use std::{collections::BTreeMap, net::Ipv4Addr, path::Path};

use anyhow::{Context as _, bail, ensure};
use trireme_cluster::Spec;
use trireme_machine::{
    host::{self, network_owner},
    state::{LocalCluster, PooledNode, StateDir},
};

use super::routes::{conflict, subnet};

/// The stored cluster, updated from the specification. `owner_file` names the cluster that uses the host's network.
pub(super) fn update(
    state: &StateDir,
    spec: &Spec,
    has_node_components: bool,
    owner_file: &Path,
) -> anyhow::Result<LocalCluster> {
    let mut stored = state.cluster()?;
    stored.iter_mut().for_each(|stored| stored.id = state.id());
    if let Some(joined) = stored.as_ref().filter(|stored| stored.joined().is_some()) {
        ensure!(
            spec.nodes <= 1 && spec.store_members.is_none_or(|n| n == 1),
            "a joined machine has one node and one store member"
        );
        return state.write_cluster(joined).map(|()| joined.clone());
    }
    let store_members = match (&stored, spec.store_members) {
        (Some(stored), Some(requested)) if stored.store_members != requested => {
            bail!("this cluster has {} store members: use another --state-dir for {requested}", stored.store_members)
        }
        (Some(stored), _) => stored.store_members,
        (None, requested) => requested.unwrap_or(1),
    };
    let mut nodes: BTreeMap<u8, bool> = stored.as_ref().map(|stored| stored.nodes.clone()).unwrap_or_default();
    if has_node_components {
        // Containers may be using the node's own network namespace until `down` removes it.
        let stays_isolated = stored
            .as_ref()
            .is_some_and(|stored| stored.nodes.get(&1) == Some(&false) && host::has_netns(&stored.namespace(1)));
        let host_network = !stays_isolated && network_owner::acquire_host_network(state, owner_file)?;
        for n in 1..=spec.nodes {
            nodes.entry(n).or_insert(n == 1 && host_network);
        }
        // Another cluster may have taken the host network while this one was down, or released it since.
        if nodes.get(&1) == Some(&false) || state.processes().running()?.is_empty() {
            nodes.entry(1).and_modify(|node| *node = host_network);
        }
    }
    let mut cluster = stored.clone().unwrap_or_default();
    cluster.id = state.id();
    cluster.store_members = store_members;
    cluster.network = match stored {
        Some(stored) if nodes.is_empty() || host::has_link(&stored.bridge()) => stored.network,
        // A copy, or any other interface, may have taken it while this cluster was down.
        stored => find_free_network(&cluster.id, spec, stored.map(|stored| stored.network))?,
    };
    cluster.nodes = nodes;
    state.write_cluster(&cluster)?;
    Ok(cluster)
}

/// The settings of a restored cluster. It counts as having been up, so that no examples are applied to it. `network` is
/// the original's; whether it is free is decided by `up`, as the original may be stopped until then.
pub fn restored_cluster(
    state: &StateDir,
    spec: &Spec,
    store_members: u8,
    network: Option<[u8; 3]>,
    pooled: BTreeMap<u8, PooledNode>,
) -> anyhow::Result<LocalCluster> {
    let id = state.id();
    let network = network.map_or_else(|| find_free_network(&id, spec, None), Ok)?;
    let nodes = pooled.keys().map(|n| (*n, false)).collect();
    let mut cluster = LocalCluster::new(id, network, store_members, nodes);
    cluster.pooled = pooled;
    cluster.was_up = true;
    Ok(cluster)
}

/// A /24 that no interface, Pod or Service uses: `preferred`, else the next one of 10.200.0.0/13 from a start that the ID
/// selects. If the host has routes to all of those, one of 198.19.0.0/16 comes first.
fn find_free_network(id: &str, spec: &Spec, preferred: Option<[u8; 3]>) -> anyhow::Result<[u8; 3]> {
    let host_addresses = host::addresses().unwrap_or_default();
    let host_routes = host::routes::list();

    let start = u32::from_str_radix(id, 16).unwrap_or_default();
    let usual = (0..2048).map(|offset| ((start + offset) % 2048).to_be_bytes()).map(|[.., b, c]| [10, 200 + b, c]);
    let spare = (0..256).map(|offset| (start + offset).to_be_bytes()).map(|[.., c]| [198, 19, c]);
    let unrouted = usual.clone().chain(spare).filter(|network| conflict(subnet(*network), &host_routes).is_none());

    let ranges = spec.network.ranges()?;
    let free = preferred.into_iter().chain(unrouted).chain(usual).find(|network| {
        let candidate = subnet(*network);
        !host_addresses.iter().any(|own| candidate.contains(&own.network.addr()))
            && !ranges.iter().any(|ranges| ranges.overlaps(candidate))
    });
    free.context("the nodes need a /24 of 10.200.0.0/13 that neither this host nor the Pod and Service ranges use")
}

/// The bridge network whose pool holds most of these load balancer addresses.
pub fn network_of(addresses: impl Iterator<Item = Ipv4Addr>) -> Option<[u8; 3]> {
    let mut counts = BTreeMap::new();
    for address in addresses {
        if let [a @ 10, b @ 200..=207, c, 129..=254] | [a @ 198, b @ 19, c, 129..=254] = address.octets() {
            *counts.entry([a, b, c]).or_insert(0_usize) += 1;
        }
    }
    counts.into_iter().max_by_key(|(_, count)| *count).map(|(network, _)| network)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::converge::{spec, start_sleeper};

    fn stop_all(state: &StateDir) {
        state.processes().stop_orphans().unwrap();
    }

    #[test]
    fn the_bridge_avoids_the_clusters_ranges() {
        let spec = |range: &str| Spec::parse(&format!("version: 1\nnetwork: {{podCIDR: {range}}}")).unwrap();
        assert!(matches!(find_free_network("000000", &spec("10.200.0.0/16"), None).unwrap(), [10, 201, _]));
        assert!(matches!(find_free_network("000000", &spec("10.192.0.0/10"), None).unwrap(), [198, 19, _]));
    }

    /// Only one cluster at a time holds it, and only one that has nodes.
    #[test]
    fn the_host_network_is_taken_only_when_needed() {
        let directory = tempfile::tempdir().unwrap();
        let owner_file = directory.path().join("host-network");
        let [a, b] = ["a", "b"].map(|name| StateDir::open(&directory.path().join(name)).unwrap());
        let up = |state: &StateDir, nodes: &str| {
            let spec = spec(&format!("nodes: {nodes}"));
            update(state, &spec, nodes != "0", &owner_file).unwrap().nodes
        };
        assert_eq!(up(&a, "0"), [].into());
        assert!(!owner_file.exists());
        assert_eq!(up(&a, "2"), [(1, true), (2, false)].into());
        start_sleeper(&a, "kubelet-1");
        assert_eq!(up(&b, "1"), [(1, false)].into(), "a holds the host network");
        assert_eq!(up(&a, "1"), [(1, true), (2, false)].into());
        stop_all(&a);
        std::fs::remove_dir_all(b.root()).unwrap();
        let b = StateDir::open(b.root()).unwrap();
        assert_eq!(up(&b, "1"), [(1, true)].into(), "a is down");
        start_sleeper(&b, "kubelet-1");
        assert_eq!(up(&a, "1"), [(1, false), (2, false)].into(), "b took it while a was down");
        stop_all(&b);
        assert_eq!(up(&b, "1"), [(1, true)].into());
        assert_eq!(up(&a, "1"), [(1, true), (2, false)].into(), "b is down, and nothing is left of a's node");
    }
}
