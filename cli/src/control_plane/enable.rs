//! Opens the control plane of a single host to other machines.

use std::net::{Ipv4Addr, UdpSocket};

use anyhow::{Context as _, ensure};
use trireme_cluster::Member;

use super::peer_url;
use crate::{admin::AdminClient, lock, membership, membership::store::Store, state::StateDir, up};

/// Moves the host's store, bus and DNS to `address`, which restarts the control plane. Pods keep running. Does nothing
/// if that was done before.
pub(crate) fn run(state: &StateDir, address: Ipv4Addr) -> anyhow::Result<()> {
    let lock = lock::acquire(state.root())?;
    let mut cluster = state.cluster()?.context("the state directory holds no cluster")?;
    if cluster.member.is_none() {
        let spec = state.spec()?.context("this cluster was started by an earlier release; run `trireme up` first")?;
        ensure!(
            cluster.store_members == 1,
            "this host has {} store members; back it up, and restore it with one",
            cluster.store_members
        );
        ensure!(cluster.nodes.get(&1) == Some(&true), "other machines can join only if node-1 uses the host's network");
        ensure!(
            UdpSocket::bind((address, 0)).is_ok() && spec.api.address != Some(address),
            "{address} is not this host's own address; specify that with --address"
        );
        up::SharedDatabase::read(state)?;
        eprintln!("Moving the control plane to {address}, which restarts it. Pods keep running.");
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
            let store = Store::of_machine(state, Ipv4Addr::LOCALHOST)?;
            let id = store.members().await?.first().context("the store lists no member")?.id;
            membership::registry::clear(&AdminClient::open(state)?).await?;
            store.set_peer_url(id, peer_url(address, state.port("store-peer")?)).await
        })?;
        cluster.member = Some(Member::first(address));
        state.write_cluster(&cluster)?;
    }
    // Also if an earlier attempt was interrupted.
    let failover = state.processes().plan().and_then(|plan| plan.agent.failover);
    drop(lock);
    if failover.is_none_or(|failover| failover.own_address.is_none()) { up::apply_stored(state) } else { Ok(()) }
}
