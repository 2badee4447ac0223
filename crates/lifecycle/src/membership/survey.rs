//! Finds out whether the other machines have a quorum without this one.

use std::{collections::BTreeSet, net::Ipv4Addr, time::Duration};

use futures::{StreamExt as _, stream::FuturesUnordered};
use trireme_machine::{host, state::StateDir};

use super::store::{Store, address_of};

/// A store with a quorum that another machine is part of.
#[derive(Debug)]
#[non_exhaustive]
pub struct Quorum {
    /// The machine that responded.
    pub witness: Ipv4Addr,
    /// The addresses of the store's members.
    pub(crate) members: BTreeSet<Ipv4Addr>,
}

/// Asks every machine that this one has heard of.
pub async fn find_quorum(state: &StateDir, timeout: Duration) -> anyhow::Result<Option<Quorum>> {
    let member = state.cluster()?.and_then(|cluster| cluster.member);
    let mut addresses = BTreeSet::from_iter(member.into_iter().flat_map(|member| member.peers));
    addresses.extend(state.processes().known_servers().values().map(|server| server.address));
    addresses.extend(state.successor()?.map(|successor| successor.address));
    let ask = async |witness: Ipv4Addr| {
        let members = Store::of_machine(state, witness).ok()?.members().await.ok()?;
        Some(Quorum { witness, members: members.iter().filter_map(address_of).collect() })
    };
    let responses: FuturesUnordered<_> = addresses.into_iter().filter(|it| !host::has_address(*it)).map(ask).collect();
    let first = tokio::time::timeout(timeout, responses.filter_map(std::future::ready).next()).await;
    Ok(first.ok().flatten())
}

impl Quorum {
    /// Why the machine `name`, which has its store member at `address`, cannot be part of this store any more.
    pub fn explain_exclusion(&self, name: &str, address: Ipv4Addr, has_address: bool) -> Option<String> {
        let witness = self.witness;
        let rejoin = "run `trireme down` here, move the state directory aside, and join again";
        match (self.members.contains(&address), has_address) {
            (true, true) => None,
            (true, false) => Some(format!(
                "this machine no longer has the address {address}, and {witness} has a quorum without it; give it that \
                 address again, or run `trireme remove {name}` there and then {rejoin}"
            )),
            (false, _) => Some(format!(
                "this machine was removed from the control plane, which {witness} still runs; to add it again, {rejoin}"
            )),
        }
    }
}
