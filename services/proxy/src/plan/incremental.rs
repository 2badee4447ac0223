//! The plan of all Services, updated one Service at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use super::claims::{Changes, ServiceEntries};
use super::routing::Frontend;
use super::{Routing, RuleOptions, build_routing, nftables};
use crate::Mode;
use crate::catalog::{Catalog, ServiceName, ServiceObjects};
use crate::conntrack::UdpEndpoints;
use crate::health_check::{self, HealthCheck, HealthChecks};
use crate::model::{NodeView, ServicePort, service_ports};
use crate::ruleset::Ruleset;

type Address = (IpAddr, u16);
/// A set or map, and a key in it.
type Element = (&'static str, String);

/// The plan of all Services in one IP family. An update replans only the Services that changed, unless the
/// Node changed.
#[derive(Debug, Default)]
pub(crate) struct Plan {
    /// `None` before the first update.
    node: Option<NodeView>,
    ports: BTreeMap<ServiceName, Vec<ServicePort>>,
    port_count: usize,
    /// The Service to which each frontend is routed; empty in iptables mode.
    frontends: ServiceEntries<Frontend, ServiceName>,
    /// The nftables table; empty in iptables mode.
    chains: ServiceEntries<String, Vec<String>>,
    dynamic_sets: ServiceEntries<String, String>,
    elements: ServiceEntries<Element, String>,
    udp: ServiceEntries<Address, BTreeSet<Address>>,
    checks: ServiceEntries<SocketAddr, HealthCheck>,
}

impl Plan {
    /// Plans the Services that have `changed`, or all that are in the catalog. Returns whether there were any.
    pub(crate) fn update(
        &mut self,
        catalog: &Catalog,
        changed: &BTreeMap<ServiceName, ServiceObjects>,
        replan_all: bool,
        node: NodeView,
        mode: Mode,
        options: &RuleOptions,
    ) -> bool {
        let replan_all = replan_all || self.node.as_ref() != Some(&node);
        let mut groups = if replan_all { catalog.all() } else { changed.clone() };
        if replan_all {
            for name in self.ports.keys() {
                groups.entry(name.clone()).or_default();
            }
            // No Service has an empty name.
            self.set_rules(&ServiceName::default(), nftables::node_rules(&node, options));
        }
        for (name, group) in &groups {
            self.update_service(name, group, &node, mode, options);
        }
        if mode == Mode::Nftables {
            // A Service also changes when it gains a frontend from another, or loses one.
            let Changes { before, after } = self.frontends.take_changes();
            let changed: BTreeSet<&ServiceName> = groups.keys().chain(before.values()).chain(after.values()).collect();
            for name in changed {
                let ports = self.ports.get(name).map_or(&[][..], Vec::as_slice);
                let rules = nftables::service_rules(ports, &node, options, |key| self.frontends.get(key) == Some(name));
                self.set_rules(name, rules);
            }
        }
        self.node = Some(node);
        replan_all || !groups.is_empty()
    }

    fn update_service(
        &mut self,
        name: &ServiceName,
        group: &ServiceObjects,
        node: &NodeView,
        mode: Mode,
        options: &RuleOptions,
    ) {
        let services = group.service.as_slice();
        let ports = service_ports(services, &group.slices, node, options.family);
        if mode == Mode::Nftables {
            let frontends = build_routing(&ports, node, options).dispatch.into_keys();
            self.frontends.set(name, frontends.map(|frontend| (frontend, name.clone())));
        }
        let udp = UdpEndpoints::new(&ports, node).addresses.into_iter();
        self.udp.set(name, udp.filter(|(_, endpoints)| !endpoints.is_empty()));
        self.checks.set(name, health_check::plan(services, &ports, node, options));
        self.port_count += ports.len();
        let old = if services.is_empty() { self.ports.remove(name) } else { self.ports.insert(name.clone(), ports) };
        self.port_count -= old.map_or(0, |old| old.len());
    }

    fn set_rules(&mut self, name: &ServiceName, Ruleset { chains, dynamic_sets, elements }: Ruleset) {
        self.chains.set(name, chains);
        self.dynamic_sets.set(name, dynamic_sets);
        let flattened = elements
            .into_iter()
            .flat_map(|(set_name, elements)| elements.into_iter().map(move |(key, value)| ((set_name, key), value)));
        self.elements.set(name, flattened);
    }

    pub(crate) fn port_count(&self) -> usize {
        self.port_count
    }

    /// The routing of all Services.
    pub(crate) fn routing(&self, options: &RuleOptions) -> Routing {
        build_routing(self.ports.values().flatten(), &self.node.clone().unwrap_or_default(), options)
    }

    /// The whole nftables table.
    pub(crate) fn ruleset(&self) -> Ruleset {
        ruleset(self.chains.to_map(), self.dynamic_sets.to_map(), self.elements.to_map())
    }

    /// The number of rules and elements in [`Plan::ruleset`].
    pub(crate) fn ruleset_size(&self) -> usize {
        self.chains.iter().map(|(_, rules)| rules.len()).sum::<usize>() + self.elements.len()
    }

    /// The part of the nftables table that has changed since the last call, before and after.
    pub(crate) fn take_rule_changes(&mut self) -> (Ruleset, Ruleset) {
        let (chains, sets) = (self.chains.take_changes(), self.dynamic_sets.take_changes());
        let elements = self.elements.take_changes();
        (ruleset(chains.before, sets.before, elements.before), ruleset(chains.after, sets.after, elements.after))
    }

    /// The UDP addresses whose endpoints have changed since the last call.
    pub(crate) fn take_udp_changes(&mut self) -> UdpEndpoints {
        UdpEndpoints { addresses: self.udp.take_changes().after }
    }

    pub(crate) fn udp_services(&self) -> UdpEndpoints {
        UdpEndpoints { addresses: self.udp.to_map() }
    }

    pub(crate) fn health_checks(&self) -> HealthChecks {
        self.checks.to_map()
    }

    /// The health checks that have changed since the last call.
    pub(crate) fn take_health_check_changes(&mut self) -> Changes<SocketAddr, HealthCheck> {
        self.checks.take_changes()
    }
}

fn ruleset(
    chains: BTreeMap<String, Vec<String>>,
    dynamic_sets: BTreeMap<String, String>,
    elements: BTreeMap<Element, String>,
) -> Ruleset {
    let mut ruleset = Ruleset { chains, dynamic_sets, ..Ruleset::default() };
    for ((set_name, key), value) in elements {
        ruleset.add_map_element(set_name, key, value);
    }
    ruleset
}
