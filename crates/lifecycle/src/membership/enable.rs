//! Opens the control plane of a single host to other machines.

use std::net::{Ipv4Addr, UdpSocket};

use anyhow::{Context as _, ensure};
use trireme_cluster::Member;
use trireme_machine::state::{StateDir, lock};

use super::{peer_url, store::Store};
use crate::{Progress, admin::AdminClient, converge, specification};

const NODE_POOLS: &str = "/apis/nodes.trireme.dev/v1alpha1/nodepools";
const NODE_POOL_DEFINITION: &str =
    "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/nodepools.nodes.trireme.dev";

/// Moves the host's store, bus and DNS to `address`, which restarts the control plane. Pods keep running. Does nothing
/// if that was done before.
pub fn run(state: &StateDir, address: Ipv4Addr, progress: &Progress) -> anyhow::Result<()> {
    let lock = lock::acquire(state.root())?;
    let mut cluster = state.cluster()?.context("the state directory holds no cluster")?;
    if cluster.member.is_none() {
        let spec = state.spec()?.context("this cluster was started by an earlier release; run `trireme up` first")?;
        ensure!(!spec.network.prefers_ipv6(), "a control plane of several machines needs IPv4 as the primary family");
        ensure!(
            cluster.store_members == 1,
            "this host has {} store members; back it up, and restore it with one",
            cluster.store_members
        );
        ensure!(
            cluster.nodes.get(&1) == Some(&true),
            "other machines can join only a cluster whose node-1 uses the host's network: the first one on a host, with at \
             least one node"
        );
        ensure!(
            UdpSocket::bind((address, 0)).is_ok() && spec.api.address != Some(address),
            "{address} is not this host's own address; specify that with --address"
        );
        converge::SharedDatabase::read(state)?;
        trireme_machine::runtime()?.block_on(async {
            let api = AdminClient::open(state)?;
            let pools = api.get_opt(NODE_POOLS).await?.unwrap_or_default();
            ensure!(
                cluster.pooled.is_empty() && pools["items"][0].is_null(),
                "a control plane of several machines has no NodePools; delete them first"
            );
            api.delete(NODE_POOL_DEFINITION).await?;
            progress.line(&format!("Moving the control plane to {address}, which restarts it. Pods keep running."));
            let store = Store::of_machine(state, Ipv4Addr::LOCALHOST)?;
            let id = store.members().await?.first().context("the store lists no member")?.id;
            super::registry::clear(&api).await?;
            specification::forget_sharing(state, &api).await?;
            store.set_peer_url(id, peer_url(address, state.port("store-peer")?)).await
        })?;
        let mut member = Member::first(address);
        member.name = cluster.node_name(1);
        cluster.member = Some(member);
        state.write_cluster(&cluster)?;
    }
    // Also if an earlier attempt was interrupted.
    if is_done(state) { Ok(()) } else { converge::replan_stored(state, &lock, progress)?.apply() }
}

/// Whether the machine runs as one of several.
pub fn is_done(state: &StateDir) -> bool {
    state.processes().plan().and_then(|plan| plan.agent.failover).is_some_and(|failover| failover.own_address.is_some())
}

#[cfg(test)]
mod tests {
    use trireme_machine::state::LocalCluster;

    use super::*;

    #[test]
    fn a_host_needs_a_single_store_member_and_a_node_on_its_own_network() {
        let directory = tempfile::tempdir().unwrap();
        let state = StateDir::open(directory.path()).unwrap();
        state.write_spec(&converge::spec("nodes: 1")).unwrap();
        for (members, is_on_host_network, expected) in
            [(3, true, "this host has 3 store members"), (1, false, "whose node-1 uses the host's network")]
        {
            let cluster = LocalCluster::new(state.id(), [10, 200, 0], members, [(1, is_on_host_network)].into());
            state.write_cluster(&cluster).unwrap();
            let error = run(&state, Ipv4Addr::new(192, 0, 2, 1), &Progress::silent()).unwrap_err();
            assert!(error.to_string().contains(expected), "{error}");
        }
    }
}
