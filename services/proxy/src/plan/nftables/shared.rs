//! Renders a frontend with chains that it shares with all similar frontends.
//!
//! `nft` reads every chain and set of the table before a transaction, and the kernel validates every chain after a rule
//! is added. So these chains name no Service. They look the endpoint up in a map, by the packet's destination and a
//! random index, and an endpoint change only changes elements.

use std::net::SocketAddr;

use super::base::{HAIRPINS, endpoint_map};
use super::{add_shared_chain, statement};
use crate::plan::RuleOptions;
use crate::plan::routing::{Chain, ChainKind, Frontend, Routing, Rule};
use crate::ruleset::Ruleset;

/// The first index of a frontend's local endpoints. Those of the whole cluster start at 0.
const LOCAL_OFFSET: usize = 1_000_000;
/// The number of consecutive endpoint counts that share a chain. Pointing a frontend at another chain makes the kernel
/// validate the whole table.
const COUNTS_PER_CHAIN: usize = 8;

pub(super) struct Renderer<'a> {
    pub(super) frontend: Frontend,
    pub(super) routing: &'a Routing,
    pub(super) options: &'a RuleOptions,
}

impl Renderer<'_> {
    /// Adds the shared form of a chain, and of the chains it leads to, and returns its name.
    pub(super) fn add_chain(&self, table: &mut Ruleset, chain: &Chain) -> String {
        let mut statements = Vec::new();
        for rule in self.rules(chain) {
            match rule {
                Rule::MasqueradeClusterIp { frontend, except_from_pods } => {
                    if *frontend == self.frontend {
                        statements.push(super::masquerade(*except_from_pods, self.options));
                    }
                }
                Rule::Goto(source, target) => {
                    let target = self.add_chain(table, target);
                    statements.push(format!("{}goto {target}", super::source_match(*source, self.options)));
                }
                Rule::Balance(endpoints) => statements.extend(self.balance(table, chain.kind, endpoints)),
                _ => statements.push(statement(chain, rule, self.options)),
            }
        }
        add_shared_chain(table, chain.kind, statements)
    }

    /// Adds the endpoints to their map, and returns the statements that pick one.
    fn balance(&self, table: &mut Ruleset, kind: ChainKind, endpoints: &[Chain]) -> Vec<String> {
        let Frontend { address, protocol, port } = self.frontend;
        let (map, destination) = endpoint_map(self.options.family, protocol, address.is_some());
        let key = address.map_or_else(|| port.to_string(), |address| format!("{address} . {port}"));
        let offset = if kind == ChainKind::Local { LOCAL_OFFSET } else { 0 };
        for (index, endpoint) in (offset..).zip(endpoints.iter().filter_map(|chain| self.target(chain))) {
            let ip = endpoint.ip();
            table.add_map_element(map, format!("{key} . {index}"), format!("{ip} . {}", endpoint.port()));
            table.add_set_element(HAIRPINS, format!("{ip} . {ip}"));
        }
        let ip = self.options.family.nft_keyword();
        let pick =
            |modulus| format!("dnat {ip} to {destination} . numgen random mod {modulus} offset {offset} map @{map}");
        moduli(endpoints.len()).map(pick).collect()
    }

    fn target(&self, endpoint: &Chain) -> Option<SocketAddr> {
        self.rules(endpoint).find_map(|rule| if let Rule::Dnat(_, target) = rule { Some(*target) } else { None })
    }

    fn rules(&self, chain: &Chain) -> impl Iterator<Item = &Rule> {
        self.routing.chains.get(chain).into_iter().flatten()
    }
}

/// The moduli with which a chain draws a random index, in order, until one hits an endpoint. Every draw is uniform, and
/// the one with modulus `count` cannot miss. The final 1 serves a packet that is in the chain while its frontend moves
/// to another.
fn moduli(count: usize) -> impl Iterator<Item = usize> {
    let largest = count.next_multiple_of(COUNTS_PER_CHAIN);
    (2..=largest).rev().take(COUNTS_PER_CHAIN).chain([1])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_endpoint_is_equally_likely() {
        for count in 1..100 {
            let (mut probabilities, mut unserved) = (vec![0.0; count], 1.0);
            for modulus in moduli(count) {
                let share = unserved / modulus as f64;
                for probability in probabilities.iter_mut().take(modulus) {
                    *probability += share;
                    unserved -= share;
                }
            }
            assert!(
                probabilities.iter().all(|probability| (probability * count as f64 - 1.0).abs() < 1e-9),
                "{probabilities:?}"
            );
        }
    }
}
