//! Renders the routing as one nftables table.
//!
//! Frontends are looked up in verdict maps, so the cost of a new connection does not grow with the number of Services.

mod base;
mod shared;

use std::collections::BTreeMap;

use ipnet::IpNet;
use sha2::{Digest as _, Sha256};

pub(crate) use base::base_commands;
use base::{
    CLUSTER_IPS, FIREWALL_IPS, NO_ENDPOINT_NODEPORTS, NO_ENDPOINT_SERVICES, NODEPORT_IPS, SERVICE_IPS,
    SERVICE_NODEPORTS,
};

use super::routing::{Chain, ChainKind, Frontend, Rejection, Routing, Rule, Source};
use super::{RuleOptions, build_routing};
use crate::model::{NodeView, ServicePort};
use crate::ruleset::Ruleset;

/// The limit for the name of a chain or set.
const MAX_NAME_LENGTH: usize = 120;

/// The part of the table that depends only on the Node.
pub(super) fn node_rules(node: &NodeView, options: &RuleOptions) -> Ruleset {
    let mut table = Ruleset::default();
    for address in build_routing([], node, options).node_port_ips {
        table.add_set_element(NODEPORT_IPS, address.to_string());
    }
    table
}

/// The part of the table for these service ports. A frontend is routed to the last port that has it, and only if
/// `owns_frontend` returns true: the endpoints of two ports must never be mixed in its map.
pub(super) fn service_rules(
    ports: &[ServicePort],
    node: &NodeView,
    options: &RuleOptions,
    owns_frontend: impl Fn(&Frontend) -> bool,
) -> Ruleset {
    let mut table = Ruleset::default();
    let routings: Vec<Routing> = ports.iter().map(|port| build_routing([port], node, options)).collect();
    let frontends =
        routings.iter().enumerate().flat_map(|(at, routing)| routing.dispatch.keys().map(move |key| (key, at)));
    let mut last_port = BTreeMap::new();
    last_port.extend(frontends);
    for (at, (port, routing)) in ports.iter().zip(&routings).enumerate() {
        add_filters(&mut table, routing, options);
        // Session affinity needs a set and a chain per endpoint, so nothing can be shared.
        let is_shared = port.affinity_seconds.is_none();
        if !is_shared {
            add_dedicated_chains(&mut table, routing, options);
        }
        for (frontend, chain) in
            routing.dispatch.iter().filter(|(frontend, _)| last_port[*frontend] == at && owns_frontend(frontend))
        {
            let shared = shared::Renderer { frontend: *frontend, routing, options };
            let target = if is_shared { shared.add_chain(&mut table, chain) } else { name(chain) };
            let map = if frontend.address.is_some() { SERVICE_IPS } else { SERVICE_NODEPORTS };
            table.add_map_element(map, key(frontend), format!("goto {target}"));
        }
    }
    table
}

/// Adds the elements and chains that reject or drop connections.
fn add_filters(table: &mut Ruleset, routing: &Routing, options: &RuleOptions) {
    for address in &routing.cluster_ips {
        table.add_set_element(CLUSTER_IPS, address.to_string());
    }
    for (frontend, rejection) in &routing.rejections {
        let map = if frontend.address.is_some() { NO_ENDPOINT_SERVICES } else { NO_ENDPOINT_NODEPORTS };
        table.add_map_element(
            map,
            key(frontend),
            if *rejection == Rejection::Drop { "drop" } else { "goto reject-chain" },
        );
    }
    for (frontend, firewall) in &routing.firewalls {
        let statements =
            vec![format!("{} saddr != {} drop", options.family.nft_keyword(), cidr_list(&firewall.sources))];
        let name = add_shared_chain(table, ChainKind::Firewall, statements);
        table.add_map_element(FIREWALL_IPS, key(frontend), format!("goto {name}"));
    }
}

fn add_dedicated_chains(table: &mut Ruleset, routing: &Routing, options: &RuleOptions) {
    for (chain, rules) in &routing.chains {
        if rules.iter().any(|rule| matches!(rule, Rule::RecordAffinity { .. })) {
            let definition = format!("{{ type {} ; flags dynamic,timeout ; }}", options.family.nft_address_type());
            table.dynamic_sets.insert(affinity_set(chain), definition);
        }
        table.add_chain(&name(chain), rules.iter().map(|rule| statement(chain, rule, options)).collect());
    }
}

/// Adds a chain that is named after its contents, and returns that name.
fn add_shared_chain(table: &mut Ruleset, kind: ChainKind, statements: Vec<String>) -> String {
    let name = format!("{}-{}", kind_name(kind), hex::encode(&Sha256::digest(statements.join("\n"))[..10]));
    table.add_chain(&name, statements);
    name
}

fn source_match(source: Source, options: &RuleOptions) -> String {
    let ip = options.family.nft_keyword();
    match source {
        Source::Any => String::new(),
        Source::Pods => format!("{ip} saddr {} ", cidr_list(&options.cluster_cidrs)),
        Source::Node => "fib saddr type local ".to_owned(),
        Source::Address(address) => format!("{ip} saddr {address} "),
    }
}

fn masquerade(except_from_pods: bool, options: &RuleOptions) -> String {
    let ip = options.family.nft_keyword();
    let source = except_from_pods.then(|| format!("{ip} saddr != {} ", cidr_list(&options.cluster_cidrs)));
    format!("{}jump mark-for-masquerade", source.unwrap_or_default())
}

fn statement(chain: &Chain, rule: &Rule, options: &RuleOptions) -> String {
    let ip = options.family.nft_keyword();
    match rule {
        Rule::Masquerade(source) => format!("{}jump mark-for-masquerade", source_match(*source, options)),
        Rule::MasqueradeClusterIp { frontend: Frontend { address, protocol, port }, except_from_pods } => {
            let destination = address.map(|address| format!("{ip} daddr {address} ")).unwrap_or_default();
            format!("{destination}{protocol} dport {port} {}", masquerade(*except_from_pods, options))
        }
        Rule::Goto(source, target) => format!("{}goto {}", source_match(*source, options), name(target)),
        Rule::FollowAffinity { endpoint, .. } => {
            format!("{ip} saddr @{} goto {}", affinity_set(endpoint), name(endpoint))
        }
        Rule::Balance(endpoints) => {
            let choice = |(number, endpoint)| format!("{number} : goto {}", name(endpoint));
            let choices: Vec<String> = endpoints.iter().enumerate().map(choice).collect();
            format!("numgen random mod {} vmap {{ {} }}", choices.len(), choices.join(", "))
        }
        Rule::RecordAffinity { seconds } => {
            format!("update @{} {{ {ip} saddr timeout {seconds}s }}", affinity_set(chain))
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
    object_name(kind_name(chain.kind), chain)
}

fn kind_name(kind: ChainKind) -> &'static str {
    match kind {
        ChainKind::Service => "service",
        ChainKind::Local => "local",
        ChainKind::External => "external",
        ChainKind::Endpoint => "endpoint",
        ChainKind::Firewall => "firewall",
    }
}

/// The set of the clients of an endpoint.
fn affinity_set(endpoint: &Chain) -> String {
    object_name("affinity", endpoint)
}

fn object_name(kind: &str, chain: &Chain) -> String {
    // A name cannot contain the colons of an IPv6 address.
    let mut name = format!("{kind}-{}-{}", &chain.hash()[..8], chain.subject.replace(':', "."));
    name.truncate(MAX_NAME_LENGTH);
    name
}

fn cidr_list(ranges: &[IpNet]) -> String {
    match ranges {
        [single] => single.to_string(),
        several => format!("{{ {} }}", several.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")),
    }
}
