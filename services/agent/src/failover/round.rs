//! Brings the interfaces in line with this machine's claims to the virtual addresses. It blocks while it probes.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
};

use trireme_cluster::failover::Failover;
use trireme_machine::host::{
    arp::{self, Mac},
    virtual_addresses::{self, Assignment},
};

use super::{
    monitor::Peer,
    ownership::{self, Claim, Holder},
};
use crate::peers::View;

/// The virtual addresses in use, each with the nodes that can serve it if not all can.
pub(super) type Wanted = BTreeMap<Ipv4Addr, BTreeSet<String>>;
/// The MAC address of each machine outside the control plane that has a virtual address.
pub(super) type ForeignHolders = BTreeMap<Ipv4Addr, Mac>;

/// What one update of the addresses is based on.
pub(super) struct Round<'a> {
    pub(super) settings: &'a Failover,
    pub(super) peers: &'a [Peer],
    pub(super) view: &'a View,
    /// Whether held addresses are probed and announced again.
    pub(super) repeats: bool,
}

impl Round<'_> {
    /// Adds and removes addresses. While the load balancers are unknown, those that it holds count as wanted.
    pub(super) fn apply(
        &self,
        load_balancers: Option<Wanted>,
        foreign_holders: &mut ForeignHolders,
    ) -> anyhow::Result<()> {
        let assignments = virtual_addresses::list()?;
        let held = Vec::from_iter(virtual_addresses::held(&assignments, self.settings));
        let is_held = |address: Ipv4Addr| held.iter().any(|held| held.address == address);
        let mut wanted =
            load_balancers.unwrap_or_else(|| held.iter().map(|held| (held.address, BTreeSet::new())).collect());
        wanted.retain(|address, _| self.settings.is_virtual(*address));
        wanted.extend(self.settings.api_address.map(|address| (address, BTreeSet::new())));
        let mut unwanted = held.iter().filter(|held| !wanted.contains_key(&held.address));
        let mut result = unwanted.try_for_each(|held| virtual_addresses::remove(held));

        let mut claims = BTreeMap::<_, Vec<_>>::new();
        for (address, preferred) in &wanted {
            // Another machine may be in that subnet.
            let Some(link) = assignments.iter().find(|assignment| assignment.is_on_link(*address)) else { continue };
            let claim = self.claim(link, *address, preferred);
            claims.entry(&link.interface).or_default().push((link.with_virtual(*address), claim));
        }
        let is_claimed = |address: &Ipv4Addr| {
            let mut claims = claims.values().flatten();
            claims.any(|(it, claim)| it.address == *address && matches!(claim, Claim::Owner | Claim::LastResort))
        };
        foreign_holders.retain(|address, _| is_claimed(address));
        for (interface, claims) in &claims {
            let needs_probe = |(assignment, claim): &&(Assignment, Claim)| match claim {
                Claim::Owner => self.repeats || !is_held(assignment.address),
                Claim::LastResort => true,
                Claim::Handover => is_held(assignment.address),
                Claim::None | Claim::Undecided => false,
            };
            let probed = claims.iter().filter(needs_probe).map(|(assignment, _)| assignment.address).collect();
            let holders = self.probe(interface, probed, foreign_holders)?;
            for (assignment, claim) in claims {
                let other = holders.get(&assignment.address).copied().unwrap_or(Holder::Nobody);
                let is_held = is_held(assignment.address);
                let should_hold = ownership::should_hold(*claim, is_held, other);
                // An announcement could override that of the new owner.
                if !(should_hold && *claim == Claim::Handover) {
                    result = result.and(self.update(assignment, is_held, should_hold));
                }
            }
        }
        result
    }

    fn claim(&self, link: &Assignment, address: Ipv4Addr, preferred: &BTreeSet<String>) -> Claim {
        // A machine that has not reported its addresses yet is taken to have them all.
        let has_address = |machine| self.view.virtual_addresses.get(&machine).is_none_or(|it| it.contains(address));
        let can_hold = |machine| link.is_on_link(machine) && has_address(machine);
        let owner = ownership::owner(address, preferred, self.peers, can_hold);
        ownership::claim(self.settings.own_address, owner, self.peers)
    }

    /// Asks the LAN who has these addresses. The control plane's machines are known by the responses for their own.
    fn probe(
        &self,
        interface: &str,
        addresses: BTreeSet<Ipv4Addr>,
        foreign_holders: &mut ForeignHolders,
    ) -> anyhow::Result<BTreeMap<Ipv4Addr, Holder>> {
        if addresses.is_empty() {
            return Ok(BTreeMap::new());
        }
        let machines = BTreeSet::from_iter(self.peers.iter().filter_map(|peer| Some(peer.machine.as_ref()?.1)));
        let responses = arp::probe(interface, &(&addresses | &machines))?;
        let known = BTreeSet::from_iter(machines.iter().filter_map(|machine| responses.get(machine)).flatten());
        let mut holders = BTreeMap::new();
        for address in addresses {
            foreign_holders.remove(&address);
            let Some(macs) = responses.get(&address) else { continue };
            // It is never taken from the machine whose own address it is.
            let foreign = macs.iter().find(|mac| !known.contains(mac) || machines.contains(&address));
            foreign_holders.extend(foreign.map(|mac| (address, *mac)));
            holders.insert(address, if foreign.is_some() { Holder::Foreign } else { Holder::ControlPlane });
        }
        Ok(holders)
    }

    fn update(&self, assignment: &Assignment, is_held: bool, should_hold: bool) -> anyhow::Result<()> {
        let Assignment { interface, address, .. } = assignment;
        if should_hold != is_held {
            tracing::info!(%address, "{} virtual address", if should_hold { "taking" } else { "releasing" });
        }
        match (should_hold, is_held) {
            (true, false) => virtual_addresses::add(assignment).and_then(|()| arp::announce(interface, *address)),
            (true, true) if self.repeats => arp::announce(interface, *address),
            (false, true) => virtual_addresses::remove(assignment),
            _ => Ok(()),
        }
    }
}
