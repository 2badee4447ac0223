//! The fixed part of the table.

use super::cidr_list;
use crate::plan::options::{NodePorts, Options, is_unrestricted};
use crate::view::Protocol;

/// Map: address, protocol and port to the chain of a service port.
pub(super) const SERVICE_IPS: &str = "service-ips";
/// Map: protocol and port to the chain of a service port.
pub(super) const SERVICE_NODEPORTS: &str = "service-nodeports";
/// Map: address, protocol and port of service ports that have no endpoint.
pub(super) const NO_ENDPOINT_SERVICES: &str = "no-endpoint-services";
/// Map: node ports that have no endpoint.
pub(super) const NO_ENDPOINT_NODEPORTS: &str = "no-endpoint-nodeports";
/// Map: load balancer addresses with source ranges.
pub(super) const FIREWALL_IPS: &str = "firewall-ips";
/// Set: all cluster IPs.
pub(super) const CLUSTER_IPS: &str = "cluster-ips";
/// Set: the node's addresses.
pub(super) const NODEPORT_IPS: &str = "nodeport-ips";
/// Set: each endpoint's address as both source and destination.
pub(super) const HAIRPINS: &str = "hairpins";

/// The map from a frontend and an index to an endpoint, and the expression for the frontend in its key. Each protocol
/// has its own, because nft 1.0 cannot add a rule for an existing map that is declared with `th dport`.
pub(super) fn endpoint_map(protocol: Protocol, has_address: bool) -> (&'static str, &'static str) {
    match (protocol, has_address) {
        (Protocol::Tcp, true) => ("tcp-endpoints", "ip daddr . tcp dport"),
        (Protocol::Udp, true) => ("udp-endpoints", "ip daddr . udp dport"),
        (Protocol::Sctp, true) => ("sctp-endpoints", "ip daddr . sctp dport"),
        (Protocol::Tcp, false) => ("tcp-nodeport-endpoints", "tcp dport"),
        (Protocol::Udp, false) => ("udp-nodeport-endpoints", "udp dport"),
        (Protocol::Sctp, false) => ("sctp-nodeport-endpoints", "sctp dport"),
    }
}

/// The fixed part of the table.
#[must_use]
pub fn base(options: &Options) -> Vec<String> {
    let mark = format!("{:#x}", options.masquerade_mark);
    let node_port_match = match &options.node_ports {
        NodePorts::Primary => format!("ip daddr @{NODEPORT_IPS}"),
        NodePorts::Within(ranges) if is_unrestricted(ranges) => {
            "fib daddr type local ip daddr != 127.0.0.0/8".to_owned()
        }
        NodePorts::Within(ranges) => {
            format!("fib daddr type local ip daddr != 127.0.0.0/8 ip daddr {}", cidr_list(ranges))
        }
    };
    let object =
        |kind: &str, name: &str, definition: &str| format!("add {kind} ip {} {name} {definition}", options.table);
    let address_map = "{ type ipv4_addr . inet_proto . inet_service : verdict ; }";
    let port_map = "{ type inet_proto . inet_service : verdict ; }";
    let hook = |kind: &str, hook: &str, priority: &str| format!("{{ type {kind} hook {hook} priority {priority} ; }}");
    let lookup = |map: &str| format!("ip daddr . meta l4proto . th dport vmap @{map}");
    let chains: Vec<(&str, String, Vec<String>)> = vec![
        ("mark-for-masquerade", String::new(), vec![format!("meta mark set meta mark or {mark}")]),
        ("reject-chain", String::new(), vec!["reject".to_owned()]),
        (
            "services",
            String::new(),
            vec![lookup(SERVICE_IPS), format!("{node_port_match} meta l4proto . th dport vmap @{SERVICE_NODEPORTS}")],
        ),
        ("service-endpoints-check", String::new(), vec![lookup(NO_ENDPOINT_SERVICES)]),
        (
            "nodeport-endpoints-check",
            String::new(),
            vec![format!("{node_port_match} meta l4proto . th dport vmap @{NO_ENDPOINT_NODEPORTS}")],
        ),
        ("firewall-check", String::new(), vec![lookup(FIREWALL_IPS)]),
        // A packet to a cluster IP that no rule has translated is for a port that no Service has.
        ("cluster-ips-check", String::new(), vec![format!("ip daddr @{CLUSTER_IPS} reject")]),
        (
            "masquerading",
            String::new(),
            vec![
                // A Pod that reaches itself through its Service must get the reply from the Service's address.
                format!("ct status dnat ip saddr . ip daddr @{HAIRPINS} jump mark-for-masquerade"),
                format!("meta mark & {mark} == 0 return"),
                format!("meta mark set meta mark ^ {mark}"),
                "masquerade fully-random".to_owned(),
            ],
        ),
        (
            "filter-prerouting",
            hook("filter", "prerouting", "-110"),
            vec!["ct state new jump firewall-check".to_owned()],
        ),
        (
            "filter-input",
            hook("filter", "input", "-110"),
            vec![
                "ct state new jump nodeport-endpoints-check".to_owned(),
                "ct state new jump service-endpoints-check".to_owned(),
            ],
        ),
        (
            "filter-forward",
            hook("filter", "forward", "-110"),
            vec![
                "ct state new jump service-endpoints-check".to_owned(),
                "ct state new jump cluster-ips-check".to_owned(),
            ],
        ),
        ("filter-output", hook("filter", "output", "-110"), vec!["ct state new jump firewall-check".to_owned()]),
        // After NAT, because with the Local policy this node's own traffic may go to another node's endpoint.
        (
            "filter-output-after-nat",
            hook("filter", "output", "-90"),
            vec![
                "ct state new jump service-endpoints-check".to_owned(),
                "ct state new jump cluster-ips-check".to_owned(),
            ],
        ),
        ("nat-prerouting", hook("nat", "prerouting", "-100"), vec!["jump services".to_owned()]),
        ("nat-output", hook("nat", "output", "-100"), vec!["jump services".to_owned()]),
        ("nat-postrouting", hook("nat", "postrouting", "100"), vec!["jump masquerading".to_owned()]),
    ];
    let mut commands = vec![
        object("set", CLUSTER_IPS, "{ type ipv4_addr ; }"),
        object("set", NODEPORT_IPS, "{ type ipv4_addr ; }"),
        object("set", HAIRPINS, "{ type ipv4_addr . ipv4_addr ; }"),
        object("map", SERVICE_IPS, address_map),
        object("map", SERVICE_NODEPORTS, port_map),
        object("map", NO_ENDPOINT_SERVICES, address_map),
        object("map", NO_ENDPOINT_NODEPORTS, port_map),
        object("map", FIREWALL_IPS, address_map),
    ];
    for protocol in [Protocol::Tcp, Protocol::Udp, Protocol::Sctp] {
        for (name, frontend) in [true, false].map(|has_address| endpoint_map(protocol, has_address)) {
            let types = format!("{{ typeof {frontend} . numgen random mod 1 : ip daddr . {protocol} dport ; }}");
            commands.push(object("map", name, &types));
        }
    }
    commands.extend(chains.iter().map(|(name, hook, _)| object("chain", name, hook).trim_end().to_owned()));
    for (name, _, rules) in &chains {
        commands.extend(rules.iter().map(|rule| object("rule", name, rule)));
    }
    commands
}
