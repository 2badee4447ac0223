//! Keeps a cluster's ranges out of the networks that the host has routes to, and warns where it is too late for that.

use std::net::{Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use trireme_cluster::{
    Spec,
    spec::{Network, Ranges},
};
use trireme_machine::{
    host::{
        self, rootless,
        routes::{self, HostRoute},
    },
    notices,
    state::{LocalCluster, StateDir},
};

const OWNERS: [&str; 2] = ["Pods", "Services"];
/// The /24 networks between the host and a cluster without root, in the order of preference. The first is slirp4netns'
/// default.
const UPLINKS: [[u8; 3]; 5] = [[10, 0, 2], [10, 255, 255], [172, 31, 255], [192, 168, 255], [198, 18, 255]];

/// Like [`Spec::resolve`], but a new cluster gets another range in place of a default that the host has a route to.
pub fn resolve_ranges(mut spec: Spec, existing: Option<&Spec>) -> anyhow::Result<Spec> {
    // Without nodes, nothing routes the ranges.
    if existing.is_none() && spec.nodes > 0 {
        avoid(&mut spec.network, &routes::list())?;
    }
    spec.resolve(existing)
}

/// Sets the ranges that are not specified. A default stays if every alternative is routed too.
fn avoid(network: &mut Network, routes: &[HostRoute]) -> anyhow::Result<()> {
    let ranges = network.ranges()?;
    let mut taken = ranges.to_vec();
    for (field, default) in [&mut network.pod_cidr, &mut network.service_cidr].into_iter().zip(ranges) {
        if field.is_some() || default.iter().all(|range| conflict(range, routes).is_none()) {
            continue;
        }

        let mut chosen = Vec::new();
        for range in default.iter() {
            let others = alternatives(range).into_iter().filter(|other| !taken.iter().any(|it| it.overlaps(*other)));
            let free = std::iter::once(range).chain(others).find(|range| conflict(*range, routes).is_none());
            chosen.push(free.unwrap_or(range).to_string());
        }
        let chosen: Ranges = chosen.join(",").parse().map_err(anyhow::Error::msg)?;
        taken.push(chosen);
        *field = Some(chosen);
    }
    Ok(())
}

/// Ranges of the same size. Docker takes its networks from 172.17.0.0 upward, and the last ones are for a VPN that
/// routes every private range.
fn alternatives(range: IpNet) -> Vec<IpNet> {
    let length = range.prefix_len();
    if range.addr().is_ipv6() {
        let network = |n| IpNet::new_assert(Ipv6Addr::new(0xfd74, 0x7270, n, 0, 0, 0, 0, 0).into(), length);
        return (0..16).map(network).collect();
    }

    let prefixes = (245..=254).map(|b| [10, b]).chain((20..=30).rev().map(|b| [172, b]));
    let prefixes = prefixes.chain((112..=119).map(|b| [100, b]));
    prefixes.map(|[a, b]| IpNet::new_assert([a, b, 0, 0].into(), length)).collect()
}

pub(super) fn conflict(range: IpNet, routes: &[HostRoute]) -> Option<&HostRoute> {
    routes.iter().find(|route| route.overlaps(range))
}

pub(super) fn subnet([a, b, c]: [u8; 3]) -> IpNet {
    IpNet::new_assert([a, b, c, 0].into(), 24)
}

/// Explains why a new cluster lacks a default range.
pub(super) fn report_avoided(network: &Network) -> anyhow::Result<()> {
    let routes = routes::list();
    for ((owner, ranges), default) in OWNERS.into_iter().zip(network.ranges()?).zip(Network::default().ranges()?) {
        let avoided = default.iter().filter(|range| !ranges.overlaps(*range));
        for route in avoided.filter_map(|range| conflict(range, &routes)) {
            notices::report(format_args!("note: this host has a route to {route}; {owner} get addresses of {ranges}"));
        }
    }
    Ok(())
}

/// The first address of the /24 between the host and the namespaces of a cluster without root.
pub fn choose_uplink(spec: &Spec) -> anyhow::Result<Ipv4Addr> {
    let ranges = spec.network.ranges()?;
    let routes = routes::list();

    let mut unused = UPLINKS.into_iter().filter(|uplink| !ranges.iter().any(|it| it.overlaps(subnet(*uplink))));
    let unrouted = unused.clone().find(|uplink| conflict(subnet(*uplink), &routes).is_none());
    let [a, b, c] = unrouted.or(unused.next()).unwrap_or(UPLINKS[0]);
    Ok(Ipv4Addr::new(a, b, c, 0))
}

/// A warning for each range of a cluster that hides a network of the host, such as that of a VPN that came later.
pub fn route_warnings(state: &StateDir) -> anyhow::Result<Vec<String>> {
    let (Some(spec), Some(cluster)) = (state.spec()?, state.cluster()?) else { return Ok(Vec::new()) };
    let routes = routes::list();
    let mut warnings = hidden_routes(&spec, &cluster, &routes)?;
    if rootless::is_inside() {
        let uplinks = host::lan_networks().into_iter().map(|(_, network)| network.trunc());
        for uplink in uplinks.filter(|network| UPLINKS.map(subnet).contains(network)) {
            warnings.extend(conflict(uplink, &routes).map(|route| {
                format!(
                    "the cluster's link to the host, {uplink}, overlaps the host's route to {route}, and hides the \
                     servers there; after `trireme down`, `trireme up` chooses another range"
                )
            }));
        }
    }
    Ok(warnings)
}

fn hidden_routes(spec: &Spec, cluster: &LocalCluster, routes: &[HostRoute]) -> anyhow::Result<Vec<String>> {
    if cluster.nodes.is_empty() {
        return Ok(Vec::new());
    }

    let [pods, services] = spec.network.ranges()?;
    let mut ranges = Vec::from_iter(services.iter().map(|range| ("Services", range)));
    // The routes of another Pod network cannot be told from a VPN's.
    if !spec.is_disabled("network") {
        ranges.extend(pods.iter().map(|range| ("Pods", range)));
    }
    if cluster.joined().is_none() {
        ranges.push(("nodes", subnet(cluster.network)));
    }

    let mut warnings = Vec::new();
    for (owner, range) in ranges {
        warnings.extend(conflict(range, routes).map(|route| {
            format!(
                "the range of the {owner}, {range}, overlaps the host's route to {route}, and may hide the servers \
                 there; only a new cluster can have another range"
            )
        }));
    }
    Ok(warnings)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::converge::spec;

    fn routes(networks: &str) -> Vec<HostRoute> {
        networks.split_whitespace().map(|network| HostRoute::parse(&format!("{network} on tun0")).unwrap()).collect()
    }

    #[test]
    fn only_a_default_that_the_host_routes_is_replaced() {
        for (network, routed, expected) in [
            ("{}", "192.168.1.0/24 10.245.0.0/16", ["10.244.0.0/16", "10.96.0.0/16"]),
            ("{}", "10.244.3.7/32", ["10.245.0.0/16", "10.96.0.0/16"]),
            ("{}", "10.244.0.0/15 10.96.0.0/12", ["10.246.0.0/16", "10.247.0.0/16"]),
            ("{}", "10.0.0.0/8", ["172.30.0.0/16", "172.29.0.0/16"]),
            ("{}", "10.0.0.0/8 172.16.0.0/12", ["100.112.0.0/16", "100.113.0.0/16"]),
            ("{}", "10.0.0.0/8 172.16.0.0/12 100.64.0.0/10", ["10.244.0.0/16", "10.96.0.0/16"]),
            ("{podCIDR: 10.244.0.0/15}", "10.244.0.0/16 10.96.0.0/12", ["10.244.0.0/15", "10.246.0.0/16"]),
            ("{ipFamily: dual}", "fd00:10:244::/48", ["10.244.0.0/16,fd74:7270::/56", "10.96.0.0/16,fd00:10:96::/112"]),
        ] {
            let mut spec = Spec::parse(&format!("{{version: 1, network: {network}}}")).unwrap();
            avoid(&mut spec.network, &routes(routed)).unwrap();
            assert_eq!(spec.resolve(None).unwrap().network.ranges().unwrap().map(String::from), expected, "{routed}");
        }
    }

    #[test]
    fn each_range_of_a_cluster_with_nodes_is_checked() {
        let count = |fields, nodes: &[(u8, bool)], routed| {
            let cluster = LocalCluster::new("0a1b2c".to_owned(), [10, 200, 7], 1, nodes.iter().copied().collect());
            hidden_routes(&spec(fields), &cluster, &routes(routed)).unwrap().len()
        };
        assert_eq!(count("", &[(1, true)], "10.0.0.0/8"), 3);
        assert_eq!(count("", &[(1, true)], "10.200.7.9/32 192.168.1.0/24"), 1);
        assert_eq!(count("components: {disable: [network]}", &[(1, true)], "10.244.1.0/24"), 0);
        assert_eq!(count("nodes: 0", &[], "10.0.0.0/8"), 0);
    }
}
