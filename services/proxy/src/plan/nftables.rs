//! Renders the routing as one nftables table.
//!
//! Frontends are looked up in verdict maps, so the cost of a new connection does not grow with the number of Services.

use trireme_machinery::cidr::Cidr;

use super::options::{NodePorts, Options, is_unrestricted};
use super::routing::{Chain, ChainKind, Frontend, Rejection, Routing, Rule, Source};
use crate::ruleset::Ruleset;

/// Map: address, protocol and port to the chain of a service port.
const SERVICE_IPS: &str = "service-ips";
/// Map: protocol and port to the chain of a service port.
const SERVICE_NODEPORTS: &str = "service-nodeports";
/// Map: address, protocol and port of service ports that have no endpoint.
const NO_ENDPOINT_SERVICES: &str = "no-endpoint-services";
/// Map: node ports that have no endpoint.
const NO_ENDPOINT_NODEPORTS: &str = "no-endpoint-nodeports";
/// Map: load balancer addresses with source ranges.
const FIREWALL_IPS: &str = "firewall-ips";
/// Set: all cluster IPs.
const CLUSTER_IPS: &str = "cluster-ips";
/// Set: the node's addresses.
const NODEPORT_IPS: &str = "nodeport-ips";

/// The limit for the name of a chain or set.
const MAX_NAME_LENGTH: usize = 120;

/// The fixed part of the table.
#[must_use]
pub fn base(options: &Options) -> Vec<String> {
    let mark = format!("{:#x}", options.masquerade_mark);
    let at_node = match &options.node_ports {
        NodePorts::Primary => format!("ip daddr @{NODEPORT_IPS}"),
        NodePorts::Within(ranges) if is_unrestricted(ranges) => {
            "fib daddr type local ip daddr != 127.0.0.0/8".to_owned()
        }
        NodePorts::Within(ranges) => format!("fib daddr type local ip daddr != 127.0.0.0/8 ip daddr {}", list(ranges)),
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
            vec![lookup(SERVICE_IPS), format!("{at_node} meta l4proto . th dport vmap @{SERVICE_NODEPORTS}")],
        ),
        ("service-endpoints-check", String::new(), vec![lookup(NO_ENDPOINT_SERVICES)]),
        (
            "nodeport-endpoints-check",
            String::new(),
            vec![format!("{at_node} meta l4proto . th dport vmap @{NO_ENDPOINT_NODEPORTS}")],
        ),
        ("firewall-check", String::new(), vec![lookup(FIREWALL_IPS)]),
        // A packet to a cluster IP that no rule has translated is for a port that no Service has.
        ("cluster-ips-check", String::new(), vec![format!("ip daddr @{CLUSTER_IPS} reject")]),
        (
            "masquerading",
            String::new(),
            vec![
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
        object("map", SERVICE_IPS, address_map),
        object("map", SERVICE_NODEPORTS, port_map),
        object("map", NO_ENDPOINT_SERVICES, address_map),
        object("map", NO_ENDPOINT_NODEPORTS, port_map),
        object("map", FIREWALL_IPS, address_map),
    ];
    commands.extend(chains.iter().map(|(name, hook, _)| object("chain", name, hook).trim_end().to_owned()));
    for (name, _, rules) in &chains {
        commands.extend(rules.iter().map(|rule| object("rule", name, rule)));
    }
    commands
}

/// The part of the table that depends on Services.
pub(crate) fn render(routing: &Routing, options: &Options) -> Ruleset {
    let mut table = Ruleset::default();
    for address in &routing.node_port_ips {
        table.set(NODEPORT_IPS, address.to_string());
    }
    for address in &routing.cluster_ips {
        table.set(CLUSTER_IPS, address.to_string());
    }
    for (frontend, chain) in &routing.dispatch {
        let map = if frontend.address.is_some() { SERVICE_IPS } else { SERVICE_NODEPORTS };
        table.map(map, key(frontend), format!("goto {}", name(chain)));
    }
    for (frontend, rejection) in &routing.rejections {
        let map = if frontend.address.is_some() { NO_ENDPOINT_SERVICES } else { NO_ENDPOINT_NODEPORTS };
        table.map(map, key(frontend), if *rejection == Rejection::Drop { "drop" } else { "goto reject-chain" });
    }
    for (frontend, firewall) in &routing.firewalls {
        let name = name(&firewall.chain);
        table.chain(&name, vec![format!("ip saddr != {} drop", list(&firewall.sources))]);
        table.map(FIREWALL_IPS, key(frontend), format!("goto {name}"));
    }
    for (chain, rules) in &routing.chains {
        if rules.iter().any(|rule| matches!(rule, Rule::RecordAffinity { .. })) {
            table.dynamic_sets.insert(affinity_set(chain), "{ type ipv4_addr ; flags dynamic,timeout ; }".to_owned());
        }
        table.chain(&name(chain), rules.iter().map(|rule| statement(chain, rule, options)).collect());
    }
    table
}

fn statement(chain: &Chain, rule: &Rule, options: &Options) -> String {
    let from = |source: &Source| match source {
        Source::Any => String::new(),
        Source::Pods => format!("ip saddr {} ", list(&options.cluster_cidrs)),
        Source::Node => "fib saddr type local ".to_owned(),
        Source::Address(address) => format!("ip saddr {address} "),
    };
    match rule {
        Rule::Masquerade(source) => format!("{}jump mark-for-masquerade", from(source)),
        Rule::MasqueradeClusterIp { frontend: Frontend { address, protocol, port }, except_from_pods } => {
            let destination = address.map(|address| format!("ip daddr {address} ")).unwrap_or_default();
            let source = except_from_pods.then(|| format!("ip saddr != {} ", list(&options.cluster_cidrs)));
            format!("{destination}{protocol} dport {port} {}jump mark-for-masquerade", source.unwrap_or_default())
        }
        Rule::Goto(source, target) => format!("{}goto {}", from(source), name(target)),
        Rule::FollowAffinity { endpoint, .. } => {
            format!("ip saddr @{} goto {}", affinity_set(endpoint), name(endpoint))
        }
        Rule::Balance(endpoints) => {
            let choice = |(number, endpoint)| format!("{number} : goto {}", name(endpoint));
            let choices: Vec<String> = endpoints.iter().enumerate().map(choice).collect();
            format!("numgen random mod {} vmap {{ {} }}", choices.len(), choices.join(", "))
        }
        Rule::RecordAffinity { seconds } => {
            format!("update @{} {{ ip saddr timeout {seconds}s }}", affinity_set(chain))
        }
        Rule::Dnat(protocol, endpoint) => format!("meta l4proto {protocol} dnat to {endpoint}"),
    }
}

/// A frontend as the key of a map.
fn key(Frontend { address, protocol, port }: &Frontend) -> String {
    match address {
        Some(address) => format!("{address} . {protocol} . {port}"),
        None => format!("{protocol} . {port}"),
    }
}

fn name(chain: &Chain) -> String {
    let kind = match chain.kind {
        ChainKind::Service => "service",
        ChainKind::Local => "local",
        ChainKind::External => "external",
        ChainKind::Endpoint => "endpoint",
        ChainKind::Firewall => "firewall",
    };
    object_name(kind, chain)
}

/// The set of the clients of an endpoint.
fn affinity_set(endpoint: &Chain) -> String {
    object_name("affinity", endpoint)
}

fn object_name(kind: &str, chain: &Chain) -> String {
    let mut name = format!("{kind}-{}-{}", &chain.hash()[..8], chain.subject);
    name.truncate(MAX_NAME_LENGTH);
    name
}

fn list(ranges: &[Cidr]) -> String {
    match ranges {
        [one] => one.to_string(),
        many => format!("{{ {} }}", many.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")),
    }
}
