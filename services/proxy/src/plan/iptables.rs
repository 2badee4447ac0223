//! Renders the routing as iptables chains.
//!
//! iptables has no user-defined tables, so each proxy's chains share a prefix. `nat` translates connections, and
//! `filter` rejects those that were not translated. Lookups are linear in the number of service ports.

use std::collections::BTreeMap;

use sha2::{Digest as _, Sha256};

use super::options::{NodePortAddresses, RuleOptions, is_unrestricted};
use super::routing::{Chain, ChainKind, Frontend, Rejection, Routing, Rule, Source};

/// iptables' limit for the name of a chain.
const MAX_NAME_LENGTH: usize = 28;

/// A proxy's part of one table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Table {
    /// The rules of each of its chains.
    pub(crate) chains: BTreeMap<String, Vec<String>>,
    /// The rules in built-in chains that jump to them, each starting with the built-in chain's name.
    pub(crate) hooks: Vec<String>,
}

/// The tables with their names, in the order in which they are written.
pub(crate) type Tables = [(&'static str, Table); 2];

/// `nat` comes first: a service port that gains an endpoint is then translated before its reject rule is removed.
pub(crate) fn empty_tables() -> Tables {
    [("nat", Table::default()), ("filter", Table::default())]
}

/// The prefix of the chain names of the proxy with these options.
pub(crate) fn chain_prefix(options: &RuleOptions) -> String {
    format!("TRI-{}-", hex::encode_upper(&Sha256::digest(options.table.as_bytes())[..3]))
}

pub(crate) fn render(routing: &Routing, options: &RuleOptions) -> Tables {
    let renderer = Renderer { routing, options, prefix: chain_prefix(options) };
    [("nat", renderer.nat()), ("filter", renderer.filter())]
}

/// The rules that match frontends.
#[derive(Default)]
struct Lookup {
    services: Vec<String>,
    node_ports: Vec<String>,
}

impl Lookup {
    fn push(&mut self, frontend: &Frontend, action: &str) {
        let rules = if frontend.address.is_some() { &mut self.services } else { &mut self.node_ports };
        rules.push(format!("{} {action}", match_args(frontend)));
    }
}

struct Renderer<'a> {
    routing: &'a Routing,
    options: &'a RuleOptions,
    prefix: String,
}

impl Renderer<'_> {
    fn nat(&self) -> Table {
        let prefix = &self.prefix;
        let mut table = Table::default();
        let mut lookup = Lookup::default();
        for (frontend, chain) in &self.routing.dispatch {
            let target = format!("{} -g {}", comment(chain), self.name(chain));
            match self.routing.firewalls.get(frontend) {
                // Other clients stay untranslated, and `filter` drops them.
                Some(firewall) => {
                    for source in &firewall.sources {
                        lookup.push(frontend, &format!("-s {source} {target}"));
                    }
                }
                None => lookup.push(frontend, &target),
            }
        }
        self.add_lookup(&mut table, lookup);
        for (chain, rules) in &self.routing.chains {
            table.chains.insert(self.name(chain), rules.iter().flat_map(|rule| self.rule(chain, rule)).collect());
        }
        self.add_masquerading(&mut table);
        table.hooks = vec![
            format!("PREROUTING -j {prefix}SERVICES"),
            format!("OUTPUT -j {prefix}SERVICES"),
            format!("POSTROUTING -j {prefix}POSTROUTING"),
        ];
        table
    }

    fn filter(&self) -> Table {
        let mut table = Table::default();
        let mut lookup = Lookup::default();
        for (frontend, firewall) in &self.routing.firewalls {
            let name = self.name(&firewall.chain);
            lookup.push(frontend, &format!("{} -j {name}", comment(&firewall.chain)));
            let allowed = firewall.sources.iter().map(|source| format!("-s {source} -j RETURN"));
            table.chains.insert(name, allowed.chain(["-j DROP".to_owned()]).collect());
        }
        for (frontend, rejection) in &self.routing.rejections {
            lookup.push(frontend, if *rejection == Rejection::Drop { "-j DROP" } else { "-j REJECT" });
        }
        // Matches only ports that no Service has, since the others have been translated or rejected by now.
        lookup.services.extend(self.routing.cluster_ips.iter().map(|address| format!("-d {address} -j REJECT")));
        self.add_lookup(&mut table, lookup);
        let hook = |chain| format!("{chain} -m conntrack --ctstate NEW -j {}SERVICES", self.prefix);
        table.hooks = ["INPUT", "FORWARD", "OUTPUT"].map(hook).into();
        table
    }

    /// Adds the chain `SERVICES` with the rules for addresses, which ends in `NODEPORTS` with those for node ports.
    fn add_lookup(&self, table: &mut Table, Lookup { mut services, mut node_ports }: Lookup) {
        let prefix = &self.prefix;
        let local = "-m addrtype --dst-type LOCAL";
        let destinations: Vec<String> = match &self.options.node_ports {
            NodePortAddresses::Primary => {
                self.routing.node_port_ips.iter().map(|address| format!("-d {address}")).collect()
            }
            NodePortAddresses::Within(ranges) if is_unrestricted(ranges) => vec![local.to_owned()],
            NodePortAddresses::Within(ranges) => ranges.iter().map(|range| format!("-d {range} {local}")).collect(),
        };
        services.extend(destinations.iter().map(|destination| format!("{destination} -j {prefix}NODEPORTS")));
        node_ports.insert(0, format!("-d {} -j RETURN", self.options.family.loopback_range()));
        table.chains.extend([(format!("{prefix}SERVICES"), services), (format!("{prefix}NODEPORTS"), node_ports)]);
    }

    fn add_masquerading(&self, table: &mut Table) {
        let prefix = &self.prefix;
        let mark = format!("{:#x}", self.options.masquerade_mark);
        let set_mark = format!("-j MARK --or-mark {mark}");
        let pods = self.options.cluster_cidrs.iter().map(|cidr| format!("-s {cidr} -j RETURN"));
        let postrouting = vec![
            format!("-m mark ! --mark {mark}/{mark} -j RETURN"),
            format!("-j MARK --xor-mark {mark}"),
            "-j MASQUERADE --random-fully".to_owned(),
        ];
        table.chains.extend([
            (format!("{prefix}MARK-NON-PODS"), pods.chain([set_mark.clone()]).collect()),
            (format!("{prefix}MARK-MASQ"), vec![set_mark]),
            (format!("{prefix}POSTROUTING"), postrouting),
        ]);
    }

    fn rule(&self, chain: &Chain, rule: &Rule) -> Vec<String> {
        let prefix = &self.prefix;
        match rule {
            Rule::Masquerade(source) => self.for_source(*source, &format!("-j {prefix}MARK-MASQ")),
            Rule::MasqueradeClusterIp { frontend, except_from_pods } => {
                let target = if *except_from_pods { "MARK-NON-PODS" } else { "MARK-MASQ" };
                vec![format!("{} -j {prefix}{target}", match_args(frontend))]
            }
            Rule::Goto(source, target) => self.for_source(*source, &format!("-g {}", self.name(target))),
            Rule::FollowAffinity { endpoint, seconds } => {
                let name = self.name(endpoint);
                vec![format!("-m recent --name {name} --rcheck --seconds {seconds} --reap -g {name}")]
            }
            Rule::Balance(endpoints) => {
                // Each rule sees only the packets that the previous ones did not take.
                let remaining = (1..=endpoints.len()).rev();
                endpoints.iter().zip(remaining).map(|(endpoint, remaining)| self.pick(endpoint, remaining)).collect()
            }
            Rule::RecordAffinity { .. } => vec![format!("-m recent --name {} --set", self.name(chain))],
            Rule::Dnat(protocol, endpoint) => vec![format!("-p {protocol} -j DNAT --to-destination {endpoint}")],
        }
    }

    /// Picks `endpoint` with a probability of one in `remaining`.
    fn pick(&self, endpoint: &Chain, remaining: usize) -> String {
        let target = format!("{} -g {}", comment(endpoint), self.name(endpoint));
        match remaining {
            1 => target,
            _ => format!("-m statistic --mode random --probability {:.10} {target}", 1.0 / remaining as f64),
        }
    }

    fn for_source(&self, source: Source, target: &str) -> Vec<String> {
        match source {
            Source::Any => vec![target.to_owned()],
            Source::Pods => self.options.cluster_cidrs.iter().map(|cidr| format!("-s {cidr} {target}")).collect(),
            Source::Node => vec![format!("-m addrtype --src-type LOCAL {target}")],
            Source::Address(address) => vec![format!("-s {address} {target}")],
        }
    }

    fn name(&self, chain: &Chain) -> String {
        let kind = match chain.kind {
            ChainKind::Service => "SVC",
            ChainKind::Local => "SVL",
            ChainKind::External => "EXT",
            ChainKind::Endpoint => "SEP",
            ChainKind::Firewall => "FW",
        };
        let mut name = format!("{}{kind}-{}", self.prefix, chain.hash().to_uppercase());
        name.truncate(MAX_NAME_LENGTH);
        name
    }
}

fn match_args(Frontend { address, protocol, port }: &Frontend) -> String {
    let destination = address.map(|address| format!("-d {address} ")).unwrap_or_default();
    format!("{destination}-p {protocol} --dport {port}")
}

/// The chain's subject, which its name is too short for. It consists of DNS labels and an address, so it needs no
/// escaping and fits the limit of 255 characters.
fn comment(chain: &Chain) -> String {
    format!("-m comment --comment \"{}\"", chain.subject)
}
