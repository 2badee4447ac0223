//! Decides how each service port's traffic is routed.

use std::net::{IpAddr, SocketAddr};

use super::options::{NodePortAddresses, RuleOptions};
use super::routing::{Chain, ChainKind, Firewall, Frontend, Rejection, Routing, Rule, Source};
use crate::model::{NodeView, ServicePort};
use crate::usable_endpoints::UsableEndpoints;

/// The routing of these service ports on this node.
pub(crate) fn build_routing<'a>(
    ports: impl IntoIterator<Item = &'a ServicePort>,
    node: &NodeView,
    options: &RuleOptions,
) -> Routing {
    let mut routing = Routing::default();
    if options.node_ports == NodePortAddresses::Primary {
        routing.node_port_ips.extend(&node.addresses);
    }
    for port in ports {
        let planner = Planner { port, usable: UsableEndpoints::new(port, node), options };
        planner.route_cluster_ip(&mut routing);
        planner.route_external(&mut routing);
    }
    routing
}

/// Plans one service port.
struct Planner<'a> {
    port: &'a ServicePort,
    usable: UsableEndpoints,
    options: &'a RuleOptions,
}

impl Planner<'_> {
    fn route_cluster_ip(&self, routing: &mut Routing) {
        let port = self.port;
        routing.cluster_ips.insert(port.cluster_ip);
        if self.endpoints(port.internal_local).is_empty() {
            routing.rejections.insert(self.frontend(port.cluster_ip), self.rejection());
        } else {
            let chain = self.balancing_chain(routing, port.internal_local);
            routing.dispatch.insert(self.frontend(port.cluster_ip), chain);
        }
    }

    /// Routes the external IPs, the load balancer addresses and the node port.
    fn route_external(&self, routing: &mut Routing) {
        let port = self.port;
        let addresses = port.external_ips.iter().chain(&port.load_balancer_ips).map(|address| self.frontend(*address));
        let node_port =
            port.node_port.map(|number| Frontend { address: None, protocol: port.name.protocol, port: number });
        let frontends: Vec<Frontend> = addresses.chain(node_port).collect();
        if frontends.is_empty() {
            return;
        }
        if self.endpoints(port.external_local).is_empty() {
            routing.rejections.extend(frontends.iter().map(|frontend| (*frontend, self.rejection())));
        }
        // Even with the Local policy, this node and its Pods may use any endpoint of the cluster.
        if !self.usable.cluster.is_empty() {
            let chain = self.external_chain(routing);
            routing.dispatch.extend(frontends.iter().map(|frontend| (*frontend, chain.clone())));
        }
        if !port.source_ranges.is_empty() {
            let firewall = Firewall { chain: self.chain(ChainKind::Firewall, ""), sources: port.source_ranges.clone() };
            for address in &port.load_balancer_ips {
                routing.firewalls.insert(self.frontend(*address), firewall.clone());
            }
        }
    }

    fn external_chain(&self, routing: &mut Routing) -> Chain {
        let cluster = self.balancing_chain(routing, false);
        let mut rules = Vec::new();
        if self.port.external_local {
            if !self.options.cluster_cidrs.is_empty() {
                rules.push(Rule::Goto(Source::Pods, cluster.clone()));
            }
            rules.extend([Rule::Masquerade(Source::Node), Rule::Goto(Source::Node, cluster)]);
            // The client's address is preserved: a local endpoint's reply passes through this node anyway.
            if !self.usable.local.is_empty() {
                rules.push(Rule::Goto(Source::Any, self.balancing_chain(routing, true)));
            }
        } else {
            rules.extend([Rule::Masquerade(Source::Any), Rule::Goto(Source::Any, cluster)]);
        }
        let chain = self.chain(ChainKind::External, "");
        routing.chains.insert(chain.clone(), rules);
        chain
    }

    /// The chain that picks an endpoint of this node, or of the cluster.
    fn balancing_chain(&self, routing: &mut Routing, local: bool) -> Chain {
        let chain = self.chain(if local { ChainKind::Local } else { ChainKind::Service }, "");
        if routing.chains.contains_key(&chain) {
            return chain;
        }
        let RuleOptions { masquerade_all, cluster_cidrs, .. } = self.options;
        let mut rules = Vec::new();
        if local == self.port.internal_local && (*masquerade_all || !cluster_cidrs.is_empty()) {
            let frontend = self.frontend(self.port.cluster_ip);
            rules.push(Rule::MasqueradeClusterIp { frontend, except_from_pods: !masquerade_all });
        }
        let endpoints = self.endpoints(local).iter();
        let endpoints: Vec<Chain> = endpoints.map(|endpoint| self.endpoint_chain(routing, *endpoint)).collect();
        if let Some(seconds) = self.port.affinity_seconds {
            rules.extend(endpoints.iter().map(|endpoint| Rule::FollowAffinity { endpoint: endpoint.clone(), seconds }));
        }
        rules.push(Rule::Balance(endpoints));
        routing.chains.insert(chain.clone(), rules);
        chain
    }

    fn endpoint_chain(&self, routing: &mut Routing, (address, port): (IpAddr, u16)) -> Chain {
        // A Pod that reaches itself through its Service must get the reply from the Service's address.
        let mut rules = vec![Rule::Masquerade(Source::Address(address))];
        rules.extend(self.port.affinity_seconds.map(|seconds| Rule::RecordAffinity { seconds }));
        rules.push(Rule::Dnat(self.port.name.protocol, SocketAddr::new(address, port)));
        let chain = self.chain(ChainKind::Endpoint, &format!("__{address}/{port}"));
        routing.chains.insert(chain.clone(), rules);
        chain
    }

    fn endpoints(&self, local: bool) -> &[(IpAddr, u16)] {
        if local { &self.usable.local } else { &self.usable.cluster }
    }

    fn frontend(&self, address: IpAddr) -> Frontend {
        Frontend { address: Some(address), protocol: self.port.name.protocol, port: self.port.port }
    }

    fn rejection(&self) -> Rejection {
        if self.usable.has_any { Rejection::Drop } else { Rejection::Reject }
    }

    fn chain(&self, kind: ChainKind, suffix: &str) -> Chain {
        let name = &self.port.name;
        Chain { kind, subject: format!("{}/{}/{}/{}{suffix}", name.namespace, name.service, name.protocol, name.port) }
    }
}
