//! Decides which machine holds a virtual address. No I/O.
//!
//! Every machine computes the same result from its own probes (rendezvous hashing), so there is no election, and the loss
//! of one machine moves only its own addresses. Machines that cannot reach each other disagree, so each also asks the
//! LAN who has the address: one without a quorum gives way to any other, and none takes a stranger's address.

use std::{collections::BTreeSet, net::Ipv4Addr};

use super::monitor::{Health, Peer};

/// The machine that should hold `address`, among those for which `can_hold` is true. `preferred` names the machines
/// that have the Service's Pods, if only those can serve it. `None` if that cannot be told yet.
pub(super) fn owner(
    address: Ipv4Addr,
    preferred: &BTreeSet<String>,
    peers: &[Peer],
    can_hold: impl Fn(Ipv4Addr) -> bool,
) -> Option<Ipv4Addr> {
    if peers.iter().any(|peer| peer.health == Health::Unknown) {
        return None;
    }
    let machines = peers.iter().filter_map(|peer| Some((peer.health, peer.machine.as_ref()?)));
    let candidates = machines.filter(|(health, (_, machine))| *health != Health::Down && can_hold(*machine));
    let best = candidates
        .max_by_key(|(health, (name, machine))| (*health, preferred.contains(name), weight(address, *machine)));
    best.map(|(_, (_, machine))| *machine)
}

/// This machine's claim to an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Claim {
    /// It is the owner, and its API server is ready.
    Owner,
    /// It is the owner only because it sees no ready machine. It may be the one that is cut off.
    LastResort,
    /// Another machine is the owner, but may not know that yet. This one keeps the address until it has been taken.
    Handover,
    /// Another machine is the owner, and this one's API server is down.
    None,
    /// It does not know the other machines yet.
    Undecided,
}

/// Which other machine responds for an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Holder {
    Nobody,
    ControlPlane,
    Foreign,
}

/// The claim of the machine at `own`. A host on its own has no such address, and no competitor.
pub(super) fn claim(own: Option<Ipv4Addr>, owner: Option<Ipv4Addr>, peers: &[Peer]) -> Claim {
    let registered = peers.iter().find(|peer| peer.machine.as_ref().map(|(_, address)| *address) == own);
    match (own, owner, registered) {
        (None, ..) => Claim::Owner,
        (_, None, _) | (_, _, None) => Claim::Undecided,
        (_, _, Some(peer)) if own != owner && peer.health == Health::Down => Claim::None,
        _ if own != owner => Claim::Handover,
        (_, _, Some(peer)) if peer.health == Health::Ready => Claim::Owner,
        _ => Claim::LastResort,
    }
}

/// An owner keeps an address that a stranger takes later, because one misconfigured host must not end the service.
pub(super) fn should_hold(claim: Claim, is_held: bool, other: Holder) -> bool {
    match claim {
        Claim::Owner => is_held || other != Holder::Foreign,
        Claim::LastResort => other == Holder::Nobody,
        Claim::Handover => is_held && other == Holder::Nobody,
        Claim::None => false,
        Claim::Undecided => is_held,
    }
}

/// The finalizer of SplitMix64. Machines of different releases must agree on it.
fn weight(address: Ipv4Addr, machine: Ipv4Addr) -> u64 {
    let mut x = u64::from(address.to_bits()) << 32 | u64::from(machine.to_bits());
    x = (x ^ x >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x = (x ^ x >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ x >> 31
}

#[cfg(test)]
mod tests {
    use Health::{Down, Ready, Unknown, Unready};

    use super::*;

    /// The last octet of the owner of each of 100 addresses. Machine N is 192.0.2.N, and named after its number.
    fn owners(health: [Health; 3], preferred: &[&str]) -> Vec<Option<u8>> {
        let peer = |(n, health): (u8, Health)| Peer {
            machine: Some((n.to_string(), [192, 0, 2, n].into())),
            endpoints: [None, None],
            health,
        };
        let (peers, preferred) =
            (Vec::from_iter((1..).zip(health).map(peer)), preferred.iter().map(|n| (*n).to_owned()));
        let preferred = preferred.collect();
        (100..200).map(|n| Some(owner([192, 0, 2, n].into(), &preferred, &peers, |_| true)?.octets()[3])).collect()
    }

    #[test]
    fn only_the_addresses_of_a_lost_machine_move() {
        let before = owners([Ready; 3], &[]);
        assert!((1..=3).all(|n| before.iter().filter(|owner| **owner == Some(n)).count() > 15), "{before:?}");
        for lost in [Down, Unready] {
            for (before, after) in before.iter().zip(owners([lost, Ready, Ready], &[])) {
                assert!(if *before == Some(1) { after > Some(1) } else { after == *before });
            }
        }
    }

    #[test]
    fn addresses_are_held_without_a_quorum_and_follow_local_pods() {
        assert_eq!(owners([Down, Unready, Down], &[]), [Some(2); 100]);
        assert_eq!(owners([Ready; 3], &["3", "worker"]), [Some(3); 100]);
        assert_eq!(owners([Ready, Unknown, Ready], &[]), [None; 100]);
    }

    /// Machine 1 owns the address while all are equally healthy.
    fn claim_of(own: u8, health: [Health; 3]) -> Claim {
        let peer = |(n, health): (u8, Health)| Peer {
            machine: Some((n.to_string(), [192, 0, 2, n].into())),
            endpoints: [None, None],
            health,
        };
        let peers = Vec::from_iter((1..).zip(health).map(peer));
        let owner = owner([192, 0, 2, 100].into(), &BTreeSet::from(["1".to_owned()]), &peers, |_| true);
        claim(Some([192, 0, 2, own].into()), owner, &peers)
    }

    #[test]
    fn an_address_is_released_only_after_its_owner_has_taken_it() {
        for health in [[Ready; 3], [Ready, Unready, Ready], [Unready; 3]] {
            let claim = claim_of(2, health);
            assert!(should_hold(claim, true, Holder::Nobody), "{health:?}");
            assert!(!should_hold(claim, true, Holder::ControlPlane) && !should_hold(claim, false, Holder::Nobody));
        }
        assert!(!should_hold(claim_of(2, [Unready, Down, Down]), true, Holder::Nobody), "it cannot serve");
    }

    #[test]
    fn a_machine_that_is_cut_off_from_its_peers_gives_way_to_them() {
        let cut_off = claim_of(1, [Unready, Down, Down]);
        assert!(should_hold(cut_off, true, Holder::Nobody), "it may be the only survivor");
        assert!(!should_hold(cut_off, true, Holder::ControlPlane));
        let takers = [2, 3].map(|n| should_hold(claim_of(n, [Down, Ready, Ready]), false, Holder::ControlPlane));
        assert_ne!(takers[0], takers[1]);
    }

    #[test]
    fn the_address_of_a_stranger_is_never_taken() {
        for claim in [Claim::Owner, Claim::LastResort, Claim::Handover, Claim::None, Claim::Undecided] {
            assert!(!should_hold(claim, false, Holder::Foreign), "{claim:?}");
        }
    }

    #[test]
    fn a_machine_whose_specification_lacks_an_address_does_not_get_it() {
        let machine = Ipv4Addr::new(192, 0, 2, 1);
        let peers = [Peer { machine: Some(("1".to_owned(), machine)), endpoints: [None, None], health: Ready }];
        let owner_if = |can_hold: bool| owner([192, 0, 2, 100].into(), &BTreeSet::new(), &peers, |_| can_hold);
        assert_eq!([owner_if(true), owner_if(false)], [Some(machine), None]);
    }
}
