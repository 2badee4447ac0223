//! Renders a plan as one nftables table.
//!
//! The `forward` hook sees routed packets and, with `br_netfilter`, those between two Pods of the bridge. It runs after
//! the proxy has translated Service addresses and before masquerading, so rules see the real client and the real
//! backend. The chain of a direction looks the local Pod up in a verdict map. A chain returns to allow a packet, so
//! that one packet can pass both its sender's egress rules and its receiver's ingress rules.
//!
//! Packets that the node itself sends, such as probes, do not pass `forward` and are always allowed.

use std::collections::BTreeMap;
use std::fmt::{Display, Write as _};
use std::net::IpAddr;

use trireme_netpol::{AddressSet, Direction, PortRange};

use super::plan::{Access, AllowRule, Filter, Plan, Remote};
use crate::family::Family;

/// nft's limit for the length of a comment.
const MAX_COMMENT_LENGTH: usize = 128;
const ACCEPT_ESTABLISHED: &str = "ct state established,related accept";

/// A script that creates the table.
pub(super) fn script(plan: &Plan, table: &str, bridge: &str) -> String {
    let mut body = Body::default();
    let (from_pod, to_pod) = (format!("iifname \"{bridge}\""), format!("oifname \"{bridge}\""));
    let mut forward = vec![ACCEPT_ESTABLISHED.to_owned()];
    // Unlike ARP, neighbor discovery passes this hook. Other link-local traffic is blocked as that of no known Pod.
    if plan.values().any(|filter| filter.keys().any(IpAddr::is_ipv6)) {
        forward.push(format!(
            "{from_pod} {to_pod} icmpv6 type {{ nd-neighbor-solicit, nd-neighbor-advert }} ip6 hoplimit 255 accept"
        ));
    }
    if let Some(filter) = plan.get(&Direction::Egress) {
        body.filter(Direction::Egress, filter);
        forward.push(format!("{from_pod} jump egress"));
        // A Pod may always reach its own node, but a Service is filtered the same way wherever its endpoint runs.
        let input = [ACCEPT_ESTABLISHED.to_owned(), format!("{from_pod} ct status dnat jump egress")];
        body.hook("input", &input);
    }
    if let Some(filter) = plan.get(&Direction::Ingress) {
        body.filter(Direction::Ingress, filter);
        forward.push(format!("{to_pod} jump ingress"));
    }
    body.hook("forward", &forward);
    format!("table inet {table} {{\n{}{}}}\n", body.sets, body.chains)
}

/// The contents of the table.
#[derive(Default)]
struct Body<'a> {
    sets: String,
    chains: String,
    /// Rules with the same peers share one set.
    set_numbers: BTreeMap<&'a AddressSet, usize>,
}

impl<'a> Body<'a> {
    fn hook(&mut self, hook: &str, rules: &[String]) {
        let definition = format!("type filter hook {hook} priority 0; policy accept;");
        self.chain(hook, &[&[definition], rules].concat());
    }

    fn chain(&mut self, name: impl Display, rules: &[String]) {
        let _ = writeln!(self.chains, "  chain {name} {{\n    {}\n  }}", rules.join("\n    "));
    }

    fn filter(&mut self, direction: Direction, filter: &'a Filter) {
        let (local, remote) = match direction {
            Direction::Ingress => ("daddr", "saddr"),
            Direction::Egress => ("saddr", "daddr"),
        };
        let mut verdicts: BTreeMap<Family, Vec<String>> = BTreeMap::new();
        for (address, access) in filter {
            let family = Family::of(*address);
            let verdicts = verdicts.entry(family).or_default();
            let Access::Isolated(allowances) = access else {
                verdicts.push(format!("{address} : return"));
                continue;
            };
            // A Pod cannot be isolated from itself, not even through a Service.
            let mut rules = vec![format!("{} {remote} {address} return", family.nft_keyword())];
            rules.extend(allowances.iter().map(|allowance| self.rule(allowance, family, remote)));
            rules.push("counter drop".to_owned());
            // A name cannot contain the colons of an IPv6 address.
            let name = format!("{direction}-{address}").replace(':', ".");
            self.chain(&name, &rules);
            verdicts.push(format!("{address} : goto {name}"));
        }
        let mut rules = Vec::new();
        for (family, verdicts) in verdicts {
            rules.push(format!("{} {local} vmap {{ {} }}", family.nft_keyword(), verdicts.join(", ")));
        }
        rules.push("counter drop comment \"no known Pod has this address\"".to_owned());
        self.chain(direction, &rules);
    }

    fn rule(&mut self, allowance: &'a AllowRule, family: Family, remote: &str) -> String {
        let ip = family.nft_keyword();
        let (peers, port_field) = match &allowance.remote {
            Remote::Any => (String::new(), "th dport"),
            Remote::Addresses(addresses) => (format!("{ip} {remote} @{} ", self.set(addresses, family)), "th dport"),
            Remote::Service(address) => (format!("ct original {ip} daddr {address} "), "ct original proto-dst"),
        };
        let ports = allowance.ports.map(|PortRange { protocol, first, last }| {
            format!("meta l4proto {} {port_field} {} ", protocol.to_string().to_lowercase(), range(first, last))
        });
        format!("{peers}{}return comment \"{}\"", ports.unwrap_or_default(), comment(&allowance.policy))
    }

    /// The name of the set of these addresses, which is declared at its first use.
    fn set(&mut self, addresses: &'a AddressSet, family: Family) -> String {
        let next_number = self.set_numbers.len();
        let number = *self.set_numbers.entry(addresses).or_insert(next_number);
        let name = format!("peers-{number}");
        if number == next_number {
            let elements: Vec<String> = addresses.ranges().map(|(first, last)| range(first, last)).collect();
            let definition = format!(
                "type {}; flags interval; elements = {{ {} }};",
                family.nft_address_type(),
                elements.join(", ")
            );
            let _ = writeln!(self.sets, "  set {name} {{ {definition} }}");
        }
        name
    }
}

fn range<T: Display + PartialEq>(first: T, last: T) -> String {
    if first == last { first.to_string() } else { format!("{first}-{last}") }
}

/// A policy's name is the only user text in the script. It must neither end the string nor exceed the limit, which
/// would fail the transaction for all policies.
fn comment(policy: &str) -> String {
    policy.chars().filter(|c| c.is_ascii_alphanumeric() || "-./".contains(*c)).take(MAX_COMMENT_LENGTH).collect()
}
