//! The `network` part of the specification: address families and ranges.

use std::{
    fmt,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    num::NonZeroU16,
    ops::RangeInclusive,
    str::FromStr,
};

use anyhow::ensure;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::address_range::AddressRange;

/// The Pod range of an IPv4 cluster that specifies none.
pub const DEFAULT_POD_CIDR: &str = "10.244.0.0/16";
/// The first groups of every bridge's IPv6 network, a unique local prefix.
const BRIDGE_PREFIX: Ipv6Addr = Ipv6Addr::new(0xfd74, 0x7269, 0, 0, 0, 0, 0, 0);
/// The addresses of a /16.
const MAX_POOL_SIZE: u64 = 1 << 16;

const PODS: RangeRules =
    RangeRules { field: "podCIDR", ipv4: (DEFAULT_POD_CIDR, 8..=24), ipv6: ("fd00:10:244::/56", 48..=64) };
const SERVICES: RangeRules =
    RangeRules { field: "serviceCIDR", ipv4: ("10.96.0.0/16", 12..=28), ipv6: ("fd00:10:96::/112", 64..=124) };

/// The default of a field, and its allowed prefix lengths, for each family.
struct RangeRules {
    field: &'static str,
    ipv4: (&'static str, RangeInclusive<u8>),
    ipv6: (&'static str, RangeInclusive<u8>),
}

/// Address ranges, and the implementation of Services.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Network {
    /// The families of Pods and Services. By default they are those of the ranges, or else IPv4.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ip_family: Option<IpFamily>,
    /// The addresses of Pods: one CIDR, or one of each family with a comma between them. The defaults are
    /// `10.244.0.0/16` and `fd00:10:244::/56`. Each node takes a /24 of IPv4, and a /64 of IPv6.
    #[serde(rename = "podCIDR", skip_serializing_if = "Option::is_none")]
    pub pod_cidr: Option<Ranges>,
    /// The cluster IPs of Services, in the same form as the addresses of Pods. The defaults are `10.96.0.0/16` and
    /// `fd00:10:96::/112`. DNS gets the tenth address.
    #[serde(rename = "serviceCIDR", skip_serializing_if = "Option::is_none")]
    pub service_cidr: Option<Ranges>,
    /// Free IPv4 addresses of the machines' LAN, for load balancers: a CIDR, or an inclusive range such as
    /// `192.0.2.200-192.0.2.220` or `192.0.2.200-220`. By default, load balancers get addresses that only the cluster's
    /// machines reach.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub load_balancer_pool: Option<AddressRange>,
    /// TCP ports of the host's loopback interface that Pods reach at `host.trireme.internal`, and nodes at `localhost`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub loopback_ports: Vec<NonZeroU16>,
    /// How the proxies implement Services.
    pub proxy_mode: ProxyMode,
}

/// The address families of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum IpFamily {
    /// Only IPv4.
    Ipv4,
    /// Only IPv6.
    Ipv6,
    /// Both. Services default to the family of the first range, which is IPv4 unless specified.
    Dual,
}

/// How the proxies implement Services.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum ProxyMode {
    /// With one nftables table.
    #[default]
    Nftables,
    /// With iptables chains.
    Iptables,
}

/// One network, or one of each family with the primary one first. Its text is comma-separated CIDRs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(try_from = "String", into = "String")]
pub struct Ranges {
    primary: IpNet,
    secondary: Option<IpNet>,
}

/// The IPv6 address that goes with an IPv4 address on a cluster's bridge. A /24 corresponds to a /64.
#[must_use]
pub fn bridge_ipv6(address: Ipv4Addr) -> Ipv6Addr {
    let (network, host) = (address.to_bits() >> 8, address.to_bits() & 0xff);
    (BRIDGE_PREFIX.to_bits() | u128::from(network) << 64 | u128::from(host)).into()
}

// === impl Network ===

impl Network {
    /// The Pod ranges and the Service ranges.
    ///
    /// # Errors
    /// Only if a default is invalid.
    pub fn ranges(&self) -> anyhow::Result<[Ranges; 2]> {
        let specified = self.pod_cidr.or(self.service_cidr);
        let or_default = |ranges: Option<Ranges>, RangeRules { ipv4: (ipv4, _), ipv6: (ipv6, _), .. }| {
            let default = match specified.map(Ranges::family).or(self.ip_family).unwrap_or(IpFamily::Ipv4) {
                IpFamily::Ipv4 => ipv4.to_owned(),
                IpFamily::Ipv6 => ipv6.to_owned(),
                IpFamily::Dual if self.prefers_ipv6() => format!("{ipv6},{ipv4}"),
                IpFamily::Dual => format!("{ipv4},{ipv6}"),
            };
            ranges.map_or_else(|| default.parse(), Ok).map_err(anyhow::Error::msg)
        };
        Ok([or_default(self.pod_cidr, PODS)?, or_default(self.service_cidr, SERVICES)?])
    }

    /// Whether Pods have IPv6 addresses.
    #[must_use]
    pub fn has_ipv6(&self) -> bool {
        let family = self.pod_cidr.or(self.service_cidr).map(Ranges::family).or(self.ip_family);
        family.is_some_and(|family| family != IpFamily::Ipv4)
    }

    /// Whether IPv6 is the primary family.
    #[must_use]
    pub fn prefers_ipv6(&self) -> bool {
        let ranges = self.pod_cidr.or(self.service_cidr);
        ranges.map_or(self.ip_family == Some(IpFamily::Ipv6), |ranges| ranges.primary.addr().is_ipv6())
    }

    /// The address of the bridge at which Pods reach its host. Many servers listen only on IPv4, so that comes first.
    #[must_use]
    pub fn host_address(&self, bridge: Ipv4Addr) -> IpAddr {
        match self.pod_cidr.or(self.service_cidr).map(Ranges::family).or(self.ip_family) {
            Some(IpFamily::Ipv6) => bridge_ipv6(bridge).into(),
            _ => bridge.into(),
        }
    }

    /// Fills in the ranges, from the existing cluster's or the defaults, and validates them.
    pub(crate) fn resolve(mut self, existing: Option<&Self>) -> anyhow::Result<Self> {
        let fixed = existing.map(Self::ranges).transpose()?;
        let fields = [(PODS.field, &mut self.pod_cidr), (SERVICES.field, &mut self.service_cidr)];
        for ((field, ranges), fixed) in fields.into_iter().zip(fixed.into_iter().flatten()) {
            let is_same_family = self.ip_family.is_none_or(|family| family == fixed.family());
            ensure!(is_same_family, "the IP family cannot change: this cluster has {fixed}");
            ensure!(*ranges.get_or_insert(fixed) == fixed, "network.{field} cannot change: this cluster has {fixed}");
        }
        let [pods, services] = self.ranges()?;
        let is_same_family = self.ip_family.is_none_or(|family| family == pods.family());
        ensure!(is_same_family, "network.ipFamily does not match the range {pods}");
        ensure!(
            pods.iter().map(|range| range.addr().is_ipv4()).eq(services.iter().map(|range| range.addr().is_ipv4())),
            "network.podCIDR {pods} and network.serviceCIDR {services} need the same families in the same order"
        );
        for (ranges, RangeRules { field, ipv4: (_, ipv4), ipv6: (_, ipv6) }) in [(pods, PODS), (services, SERVICES)] {
            let allowed = |range: IpNet| if range.addr().is_ipv4() { &ipv4 } else { &ipv6 };
            ranges.iter().try_for_each(|range| check_prefix(field, range, allowed(range)))?;
            let bridges = IpNet::new(BRIDGE_PREFIX.into(), 32)?;
            ensure!(!ranges.overlaps(bridges), "network.{field} overlaps {bridges}, which is reserved for nodes");
        }
        let overlaps = pods.iter().any(|range| services.overlaps(range));
        ensure!(!overlaps, "network.podCIDR {pods} overlaps network.serviceCIDR {services}");
        if let Some(pool) = self.load_balancer_pool {
            ensure!(pool.size() <= MAX_POOL_SIZE, "network.loadBalancerPool {pool} is larger than a /16");
            ensure!(pods.family() != IpFamily::Ipv6, "network.loadBalancerPool needs a cluster with IPv4");
            let overlaps = pods.iter().chain(services.iter()).any(|range| pool.overlaps(range));
            ensure!(!overlaps, "network.loadBalancerPool overlaps another range");
        }
        Ok(Self { ip_family: None, pod_cidr: Some(pods), service_cidr: Some(services), ..self })
    }

    /// The nth address of the primary Service range. By convention the first is the API server's, and the tenth is DNS.
    pub(crate) fn service_address(&self, n: u8) -> anyhow::Result<IpAddr> {
        let [_, services] = self.ranges()?;
        Ok(match services.primary.network() {
            IpAddr::V4(first) => Ipv4Addr::from(first.to_bits() + u32::from(n)).into(),
            IpAddr::V6(first) => Ipv6Addr::from(first.to_bits() + u128::from(n)).into(),
        })
    }
}

fn check_prefix(field: &str, range: IpNet, allowed: &RangeInclusive<u8>) -> anyhow::Result<()> {
    let (shortest, longest) = (allowed.start(), allowed.end());
    ensure!(allowed.contains(&range.prefix_len()), "network.{field} {range} must be from /{shortest} to /{longest}");
    Ok(())
}

// === impl Ranges ===

impl Ranges {
    /// The networks, the primary one first.
    pub fn iter(self) -> impl Iterator<Item = IpNet> {
        std::iter::once(self.primary).chain(self.secondary)
    }

    /// Whether one of them shares an address with this network.
    #[must_use]
    pub fn overlaps(self, other: IpNet) -> bool {
        self.iter().any(|range| range.contains(&other) || other.contains(&range))
    }

    fn family(self) -> IpFamily {
        match self.primary {
            _ if self.secondary.is_some() => IpFamily::Dual,
            IpNet::V4(_) => IpFamily::Ipv4,
            IpNet::V6(_) => IpFamily::Ipv6,
        }
    }
}

impl FromStr for Ranges {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let ranges: Result<Vec<IpNet>, _> =
            text.split(',').map(|range| range.trim().parse().map(|range: IpNet| range.trunc())).collect();
        match ranges.as_deref() {
            Ok(&[primary]) => Ok(Self { primary, secondary: None }),
            Ok(&[primary, secondary]) if primary.addr().is_ipv4() != secondary.addr().is_ipv4() => {
                Ok(Self { primary, secondary: Some(secondary) })
            }
            _ => Err("expected one range, or one of each family, such as 10.244.0.0/16,fd00:10:244::/56".to_owned()),
        }
    }
}

impl TryFrom<String> for Ranges {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<Ranges> for String {
    fn from(ranges: Ranges) -> Self {
        ranges.to_string()
    }
}

impl fmt::Display for Ranges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.primary.fmt(f)?;
        self.secondary.map_or(Ok(()), |secondary| write!(f, ",{secondary}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolve(text: &str, existing: Option<&Network>) -> Result<Network, String> {
        let network: Network = serde_saphyr::from_str(text).map_err(|error| error.to_string())?;
        network.resolve(existing).map_err(|error| error.to_string())
    }

    /// The defaults are kind's.
    #[test]
    fn missing_ranges_follow_the_family_or_the_other_range() {
        for (text, pods, services, dns) in [
            ("{}", "10.244.0.0/16", "10.96.0.0/16", "10.96.0.10"),
            ("{ipFamily: ipv6}", "fd00:10:244::/56", "fd00:10:96::/112", "fd00:10:96::a"),
            ("{ipFamily: dual}", "10.244.0.0/16,fd00:10:244::/56", "10.96.0.0/16,fd00:10:96::/112", "10.96.0.10"),
            (
                "{podCIDR: 'fd01::/56,172.20.0.0/16'}",
                "fd01::/56,172.20.0.0/16",
                "fd00:10:96::/112,10.96.0.0/16",
                "fd00:10:96::a",
            ),
        ] {
            let network = resolve(text, None).unwrap();
            assert_eq!(network.ranges().unwrap().map(String::from), [pods, services]);
            assert_eq!(network.service_address(10).unwrap().to_string(), dns);
            assert_eq!(resolve("{}", Some(&network)).unwrap(), network, "a later start needs no flag");
            assert_eq!(resolve(text, Some(&network)).unwrap(), network);
        }
    }

    #[test]
    fn only_the_addresses_of_a_pool_count_and_not_its_covering_network() {
        for pool in ["10.97.255.250-10.98.0.5", "172.16.0.0/16", "172.16.0.1-172.17.0.0"] {
            resolve(&format!("{{loadBalancerPool: {pool}}}"), None).unwrap();
        }
    }

    #[test]
    fn contradictions_are_rejected() {
        for (text, expected) in [
            ("{ipFamily: dual, podCIDR: 10.0.0.0/16}", "does not match"),
            ("{podCIDR: 'fd01::/56', serviceCIDR: 10.0.0.0/16}", "same families"),
            ("{podCIDR: '10.0.0.0/16,10.1.0.0/16'}", "one of each family"),
            ("{podCIDR: 'fd01::/80'}", "from /48 to /64"),
            ("{podCIDR: 'fd00:10:96::/56'}", "overlaps network.serviceCIDR"),
            ("{podCIDR: 'fd74:7269::/56'}", "reserved for nodes"),
            ("{ipFamily: ipv6, loadBalancerPool: 192.0.2.0/28}", "needs a cluster with IPv4"),
            ("{loadBalancerPool: 172.16.0.0/15}", "larger than a /16"),
            ("{loadBalancerPool: 172.16.0.0-172.17.0.0}", "larger than a /16"),
            ("{loadBalancerPool: 10.95.255.250-10.96.0.0}", "overlaps another range"),
            ("{podCIDR: 172.16.1.0/24, loadBalancerPool: 172.16.0.9-172.16.2.9}", "overlaps another range"),
        ] {
            let error = resolve(text, None).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
        let error = resolve("{ipFamily: dual}", Some(&Network::default())).unwrap_err();
        assert_eq!(error, "the IP family cannot change: this cluster has 10.244.0.0/16");
    }
}
