//! Checks the addresses of a specification against the host's networks. Only values that change are checked, so that an
//! existing cluster always starts.

use std::net::IpAddr;

use anyhow::ensure;
use ipnet::IpNet;
use trireme_cluster::Spec;
use trireme_machine::host;

/// `stored` is the machine's specification, if it has one.
pub(super) fn check(spec: &Spec, stored: Option<&Spec>) -> anyhow::Result<()> {
    check_against(spec, stored, &host::lan_networks())?;
    if stored.is_none() && spec.nodes > 0 {
        super::routes::report_avoided(&spec.network)?;
    }
    Ok(())
}

/// Each of `lans` is an interface's name, and its address with the prefix length.
fn check_against(spec: &Spec, stored: Option<&Spec>, lans: &[(String, IpNet)]) -> anyhow::Result<()> {
    if let Some(address) = spec.api.address.filter(|address| stored.and_then(|it| it.api.address) != Some(*address)) {
        let is_special =
            address.is_broadcast() || address.is_unspecified() || address.is_multicast() || address.is_loopback();
        ensure!(!is_special, "api.address: {address} cannot be a machine's; choose a free address of the LAN");
        // A /31 has neither.
        for (_, lan) in lans.iter().filter(|(_, lan)| lan.prefix_len() < 31) {
            for (kind, reserved) in [("network", lan.network()), ("broadcast", lan.broadcast())] {
                let lan = lan.trunc();
                ensure!(reserved != IpAddr::V4(address), "api.address: {address} is the {kind} address of {lan}");
            }
        }
    }
    let ranges = spec.network.ranges()?;
    let previous = stored.map(|stored| stored.network.ranges()).transpose()?;
    // Without nodes, nothing routes the ranges.
    if spec.nodes == 0 || previous == Some(ranges) {
        return Ok(());
    }
    let defaults = Spec::parse("{version: 1, network: {ipFamily: dual}}")?.network.ranges()?;
    for ((field, ranges), defaults) in ["podCIDR", "serviceCIDR"].into_iter().zip(ranges).zip(defaults) {
        for range in ranges.iter() {
            let Some((interface, lan)) = lans.iter().find(|(_, lan)| range.contains(&lan.addr())) else { continue };
            let conflict = format!(
                "network.{field}: {range} overlaps {}, this host's network on {interface}; choose another range",
                lan.trunc()
            );
            // A host that is itself a Pod of another cluster often has an address of the default range, and gets
            // only the warning about its route.
            ensure!(defaults.iter().any(|default| default == range), conflict);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::converge::spec;

    #[test]
    fn addresses_that_conflict_with_the_lan_are_rejected_unless_the_cluster_has_them() {
        let lans =
            ["192.168.1.10/24", "10.244.3.7/24", "fd12::10/64"].map(|it| ("eth0".to_owned(), it.parse().unwrap()));
        for (fields, expected) in [
            ("api: {address: 192.168.1.255}", "api.address: 192.168.1.255 is the broadcast address"),
            ("api: {address: 192.168.1.0}", "api.address: 192.168.1.0 is the network address"),
            ("api: {address: 255.255.255.255}", "api.address"),
            ("api: {address: 224.0.0.18}", "api.address"),
            ("network: {podCIDR: 192.168.0.0/16}", "network.podCIDR: 192.168.0.0/16 overlaps 192.168.1.0/24"),
            ("network: {serviceCIDR: 192.168.1.0/28}", "network.serviceCIDR"),
            ("network: {podCIDR: 'fd12::/56'}", "network.podCIDR"),
        ] {
            let spec = spec(fields);
            let error = check_against(&spec, None, &lans).unwrap_err().to_string();
            assert!(error.starts_with(expected), "{error}");
            check_against(&spec, Some(&spec), &lans).expect(fields);
        }
        for fields in [
            "api: {address: 192.168.1.254}, network: {podCIDR: 172.20.0.0/16}",
            "nodes: 0, network: {podCIDR: 192.168.0.0/16}",
            "",
        ] {
            check_against(&spec(fields), None, &lans).expect(fields);
        }
    }
}
