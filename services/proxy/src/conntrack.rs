//! Removes stale UDP conntrack entries.
//!
//! A UDP flow never closes, so the kernel keeps translating it as it did its first packet: to an endpoint that has
//! since been removed, or not at all if the Service had no endpoint then.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use crate::family::Family;
use crate::model::{NodeView, Protocol, ServicePort};
use crate::usable_endpoints::UsableEndpoints;
use crate::{Error, tool};

/// A conntrack entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Entry {
    /// The client.
    pub(crate) source: (IpAddr, u16),
    /// The original destination.
    pub(crate) destination: (IpAddr, u16),
    /// The destination after NAT.
    pub(crate) target: (IpAddr, u16),
}

/// The addresses of UDP service ports, with the endpoints that may respond.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct UdpEndpoints {
    pub(crate) addresses: BTreeMap<(IpAddr, u16), BTreeSet<(IpAddr, u16)>>,
}

impl UdpEndpoints {
    /// Collects the UDP ports among `ports`.
    pub(crate) fn new(ports: &[ServicePort], node: &NodeView) -> Self {
        let mut addresses: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for port in ports.iter().filter(|port| port.name.protocol == Protocol::Udp) {
            let usable = UsableEndpoints::new(port, node);
            let endpoints: BTreeSet<_> = usable.cluster.into_iter().chain(usable.local).collect();
            let service_ips =
                std::iter::once(port.cluster_ip).chain(port.external_ips.clone()).chain(port.load_balancer_ips.clone());
            let node_ports =
                port.node_port.into_iter().flat_map(|number| node.addresses.iter().map(move |ip| (*ip, number)));
            for address in service_ips.map(|ip| (ip, port.port)).chain(node_ports) {
                addresses.entry(address).or_default().extend(&endpoints);
            }
        }
        Self { addresses }
    }

    /// Whether no Service has a UDP port.
    pub(crate) fn is_empty(&self) -> bool {
        self.addresses.is_empty()
    }

    /// The flows that lead to no current endpoint, although their service port has one.
    pub(crate) fn stale(&self, flows: &[Entry]) -> Vec<Entry> {
        let is_stale = |flow: &&Entry| {
            self.addresses
                .get(&flow.destination)
                .is_some_and(|endpoints| !endpoints.is_empty() && !endpoints.contains(&flow.target))
        };
        flows.iter().filter(is_stale).copied().collect()
    }
}

/// Removes the stale entries and returns their number.
pub(crate) async fn remove_stale(services: &UdpEndpoints, family: Family) -> Result<usize, Error> {
    if services.is_empty() {
        return Ok(0);
    }
    let listing = run(&["-L", "-p", "udp", "-f", family.select("ipv4", "ipv6")]).await?;
    let flows: Vec<Entry> = listing.lines().filter_map(parse).collect();
    let stale = services.stale(&flows);
    for flow in &stale {
        let ((source, sport), (destination, dport)) = (flow.source, flow.destination);
        let (source, sport) = (source.to_string(), sport.to_string());
        let (destination, dport) = (destination.to_string(), dport.to_string());
        // The entry may have expired in the meantime.
        let delete = ["-D", "-p", "udp", "-s", &source, "-d", &destination, "--sport", &sport, "--dport", &dport];
        if let Err(error) = run(&delete).await {
            tracing::debug!(%error, ?flow, "failed to remove a stale conntrack entry");
        }
    }
    Ok(stale.len())
}

async fn run(args: &[&str]) -> Result<String, Error> {
    let output = tool::run("conntrack", args, "", tool::TIMEOUT)
        .await
        .map_err(|error| Error::Conntrack(format!("{error} (install the package conntrack)")))?;
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    } else {
        Err(Error::Conntrack(String::from_utf8_lossy(&output.stderr).trim().to_owned()))
    }
}

/// Parses `udp 17 29 src=C dst=S sport=a dport=b [UNREPLIED] src=T dst=C sport=t dport=a mark=0 use=1`. The second
/// tuple is the reply direction, so its source is the destination after NAT.
fn parse(line: &str) -> Option<Entry> {
    let mut values: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (key, value) in line.split_whitespace().filter_map(|word| word.split_once('=')) {
        values.entry(key).or_default().push(value);
    }
    let ip = |key: &str, nth: usize| -> Option<IpAddr> { values.get(key)?.get(nth)?.parse().ok() };
    let port = |key: &str, nth: usize| -> Option<u16> { values.get(key)?.get(nth)?.parse().ok() };
    Some(Entry {
        source: (ip("src", 0)?, port("sport", 0)?),
        destination: (ip("dst", 0)?, port("dport", 0)?),
        target: (ip("src", 1)?, port("sport", 1)?),
    })
}

/// Sets the sysctl `nf_conntrack_<name>`.
pub(crate) async fn set_sysctl(name: &str, value: u64) {
    let path = format!("/proc/sys/net/netfilter/nf_conntrack_{name}");
    // It exists once the first rules have loaded the module.
    while !std::path::Path::new(&path).exists() {
        tokio::time::sleep(std::time::Duration::from_secs(5)).await;
    }
    if let Err(error) = std::fs::write(&path, value.to_string()) {
        tracing::warn!(%error, "failed to set {path}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRANSLATED: &str = "udp      17 28 src=10.244.0.5 dst=10.96.0.10 sport=40000 dport=53 src=10.244.0.9 \
                              dst=10.244.0.5 sport=1053 dport=40000 mark=0 use=1";
    const UNTRANSLATED: &str = "udp      17 28 src=10.244.0.5 dst=10.96.0.10 sport=40001 dport=53 [UNREPLIED] \
                                src=10.96.0.10 dst=10.244.0.5 sport=53 dport=40001 mark=0 use=1";

    fn services(endpoints: &[(&str, u16)]) -> UdpEndpoints {
        let endpoints = endpoints.iter().map(|(ip, port)| (ip.parse().unwrap(), *port)).collect();
        UdpEndpoints { addresses: BTreeMap::from([(("10.96.0.10".parse().unwrap(), 53), endpoints)]) }
    }

    #[test]
    fn detects_stale_entries() {
        let flows: Vec<Entry> = [TRANSLATED, UNTRANSLATED, "garbage"].iter().filter_map(|line| parse(line)).collect();
        assert_eq!(flows.len(), 2);
        assert_eq!(flows[0].target, ("10.244.0.9".parse().unwrap(), 1053));
        // The endpoint exists, so only the entry from the time without endpoints is stale.
        assert_eq!(services(&[("10.244.0.9", 1053)]).stale(&flows), [flows[1]]);
        // The endpoint was replaced, so both entries are stale.
        assert_eq!(services(&[("10.244.0.8", 1053)]).stale(&flows), flows);
        // Without endpoints, no entry is stale.
        assert_eq!(services(&[]).stale(&flows), []);
    }
}
