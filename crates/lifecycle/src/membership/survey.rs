//! Finds out whether the other machines have a quorum without this one.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
    time::Duration,
};

use futures::{StreamExt as _, stream::FuturesUnordered};
use trireme_machine::{host, state::StateDir};

use super::{
    registry,
    store::{Store, address_of},
};
use crate::{admin::AdminClient, converge};

/// How a machine that is no part of the control plane any more becomes one again.
pub(super) const REJOIN: &str = "run `trireme down` here, move the state directory aside, and join again";

/// A machine, as it knows itself.
pub struct Own<'a> {
    /// Its name.
    pub name: &'a str,
    /// The address with which it has joined.
    pub address: Ipv4Addr,
    /// Whether an interface still has that address.
    pub has_address: bool,
    /// The ID of its store member, once that has started.
    pub member_id: Option<u64>,
}

/// A store with a quorum that another machine is part of.
pub struct Quorum {
    /// The machine that responded.
    pub witness: Ipv4Addr,
    /// The IDs of the store's members, by address.
    pub members: BTreeMap<Ipv4Addr, u64>,
}

impl<'a> Own<'a> {
    pub(super) fn read(state: &StateDir, member: &'a trireme_cluster::Member) -> anyhow::Result<Self> {
        let data = converge::store_data_dir(state, &state.spec()?.unwrap_or_default(), "store-1");
        Ok(Self {
            name: &member.name,
            address: member.address,
            has_address: host::has_address(member.address),
            member_id: converge::store_member_id(&data),
        })
    }

    /// Why it cannot take part in the control plane. `elsewhere` is the quorum of other machines, if they have one.
    pub fn explain_exclusion(&self, elsewhere: Option<&Quorum>) -> Option<String> {
        let Self { name, address, has_address, member_id } = self;
        let moved = format!("this machine no longer has the address {address}");
        let Some(Quorum { witness, members }) = elsewhere else {
            return (!has_address).then(|| {
                format!(
                    "{moved}; give it that address again. If the control plane has no other machine left, `trireme recover \
                     --yes` moves it to the new address"
                )
            });
        };
        // An old disk has the ID from before the machine was removed and joined again.
        let is_member = members.get(address).is_some_and(|id| member_id.is_none_or(|own| own == *id));
        match (is_member, has_address) {
            (true, true) => None,
            (true, false) => Some(format!(
                "{moved}, and {witness} has a quorum without it; give it that address again, or run `trireme remove {name}` \
                 there and then {REJOIN}"
            )),
            (false, _) => Some(format!(
                "this machine was removed from the control plane, which {witness} still runs; to add it again, {REJOIN}"
            )),
        }
    }
}

/// Asks every machine that this one has heard of. A copy of the cluster does not count, nor does an earlier generation.
pub(super) async fn find_quorum(state: &StateDir, timeout: Duration) -> anyhow::Result<Option<Quorum>> {
    let member = state.cluster()?.and_then(|cluster| cluster.member);
    let own = state.history()?.generation;
    let mut addresses = BTreeSet::from_iter(member.into_iter().flat_map(|member| member.peers));
    addresses.extend(state.processes().known_servers().values().map(|server| server.address));
    addresses.extend(state.successor()?.map(|successor| successor.address));
    let ask = async |witness: Ipv4Addr| {
        let members = Store::of_machine(state, witness).ok()?.members().await.ok()?;
        let generation = registry::read(&AdminClient::open(state).ok()?.at(witness)).await.map(|it| it.generation);
        let counts = generation.ok().is_none_or(|other| other.is_related_to(&own) && !own.supersedes(&other));
        counts.then(|| Quorum {
            witness,
            members: members.iter().filter_map(|it| Some((address_of(it)?, it.id))).collect(),
        })
    };
    let responses: FuturesUnordered<_> = addresses.into_iter().filter(|it| !host::has_address(*it)).map(ask).collect();
    let first = tokio::time::timeout(timeout, responses.filter_map(std::future::ready).next()).await;
    Ok(first.ok().flatten())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removed_or_moved_machine_says_so() {
        let explain = |has_address, id, members: Option<&[u8]>| {
            let by_address = |members: &[u8]| members.iter().map(|n| ([192, 0, 2, *n].into(), u64::from(*n))).collect();
            let quorum = members.map(|members| Quorum { witness: [192, 0, 2, 2].into(), members: by_address(members) });
            Own { name: "a", address: [192, 0, 2, 1].into(), has_address, member_id: Some(id) }
                .explain_exclusion(quorum.as_ref())
        };
        assert!(explain(true, 1, Some(&[2, 3])).unwrap().contains("was removed"));
        assert!(explain(true, 9, Some(&[1, 2, 3])).unwrap().contains("was removed"), "it has joined again since");
        assert!(explain(false, 1, Some(&[1, 2, 3])).unwrap().contains("`trireme remove a`"));
        assert!(explain(false, 1, None).unwrap().contains("`trireme recover --yes`"));
        assert_eq!(explain(true, 1, Some(&[1, 2, 3])), None);
    }
}
