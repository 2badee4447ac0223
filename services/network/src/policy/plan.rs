//! The pure planner: from the cluster's policies and Pods to what each Pod of one node may do.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use trireme_netpol::{AddressSet, Direction, Labels, Namespaces, Peer, Pod, Policy, Port, PortRange, Protocol, Rule};

use crate::family::Family;

const DNS_PORT: u16 = 53;

/// A snapshot of the objects that determine the rules.
#[derive(Clone, Debug, Default)]
pub(crate) struct Snapshot {
    /// All NetworkPolicies.
    pub(crate) policies: Vec<Arc<Policy>>,
    /// The Pods of all nodes, by each of their addresses.
    pub(crate) pods: BTreeMap<IpAddr, Arc<Pod>>,
    /// The labels of all namespaces.
    pub(crate) namespaces: Namespaces,
    /// The cluster IPs of the DNS Service, if its servers are not Pods.
    pub(crate) dns_service_ips: Vec<IpAddr>,
}

/// The part of a snapshot that one IP family sees.
#[derive(Clone, Copy)]
struct View<'a> {
    cluster: &'a Snapshot,
    family: Family,
}

impl<'a> View<'a> {
    fn pods(self) -> impl Iterator<Item = (&'a IpAddr, &'a Arc<Pod>)> {
        self.cluster.pods.iter().filter(move |(address, _)| self.family.has(**address))
    }
}

/// The filter of each direction that has a policy anywhere in the cluster.
pub(super) type Plan = BTreeMap<Direction, Filter>;

/// The access of each address of a known Pod of the node. Any other address is blocked.
pub(super) type Filter = BTreeMap<IpAddr, Access>;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Access {
    /// No policy selects the Pod.
    Unrestricted,
    /// Only these connections are allowed.
    Isolated(Vec<AllowRule>),
}

/// Connections that a policy allows.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct AllowRule {
    /// `namespace/name`.
    pub(super) policy: String,
    pub(super) remote: Remote,
    /// `None` allows every port and protocol.
    pub(super) ports: Option<PortRange>,
}

/// The other end of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Remote {
    Any,
    /// They are of the family of the Pod's address.
    Addresses(Arc<AddressSet>),
    /// A Service's cluster IP. Unlike the others, it and its ports are matched before the proxy translates them.
    Service(IpAddr),
}

pub(super) fn plan(cluster: &Snapshot, node: &str) -> Plan {
    let has_policy = |direction: &Direction| cluster.policies.iter().any(|policy| policy.rules(*direction).is_some());
    let directions = [Direction::Ingress, Direction::Egress].into_iter().filter(has_policy);
    let views = Family::ALL.map(|family| View { cluster, family });
    let both_families = |direction| views.into_iter().flat_map(|view| filter(view, node, direction)).collect();
    directions.map(|direction| (direction, both_families(direction))).collect()
}

fn filter(view: View<'_>, node: &str, direction: Direction) -> Filter {
    let local: Vec<_> = view.pods().filter(|(_, pod)| pod.node == node).collect();
    let mut isolated: BTreeMap<IpAddr, Vec<AllowRule>> = BTreeMap::new();
    for policy in &view.cluster.policies {
        let subjects: Vec<_> = local.iter().filter(|(_, pod)| policy.isolates(pod, direction)).collect();
        if subjects.is_empty() {
            continue;
        }
        // Resolving peers visits every Pod of the cluster, so all subjects share the result.
        let rules = policy.rules(direction).unwrap_or_default();
        let rules: Vec<ResolvedRule<'_>> = rules.iter().map(|rule| ResolvedRule::new(rule, view)).collect();
        let egress: Vec<Grant> = match direction {
            Direction::Ingress => Vec::new(),
            Direction::Egress => rules.iter().flat_map(|rule| rule.egress(view)).collect(),
        };
        for (address, pod) in subjects {
            let grants = match direction {
                Direction::Ingress => rules.iter().flat_map(|rule| rule.ingress(pod)).collect(),
                Direction::Egress => egress.clone(),
            };
            let allowance = |(remote, ports)| AllowRule { policy: policy.to_string(), remote, ports };
            isolated.entry(**address).or_default().extend(grants.into_iter().map(allowance));
        }
    }
    let mut access = |address: &IpAddr| isolated.remove(address).map_or(Access::Unrestricted, Access::Isolated);
    local.iter().map(|(address, _)| (**address, access(address))).collect()
}

/// An [`AllowRule`] without its policy.
type Grant = (Remote, Option<PortRange>);

/// A rule with its peers resolved to addresses.
struct ResolvedRule<'a> {
    rule: &'a Rule,
    /// `None` if no address matches.
    remote: Option<Remote>,
}

impl<'a> ResolvedRule<'a> {
    fn new(rule: &'a Rule, view: View<'_>) -> Self {
        let Some(peers) = &rule.peers else { return Self { rule, remote: Some(Remote::Any) } };
        let mut ranges = Vec::new();
        for peer in peers {
            if let Peer::Block(block) = peer {
                ranges.extend(block.ranges().filter(|(first, _)| view.family.has(*first)));
            } else {
                let pods = view.pods().filter(|(_, pod)| peer.matches(pod, &view.cluster.namespaces));
                ranges.extend(pods.map(|(address, _)| (*address, *address)));
            }
        }
        let addresses = AddressSet::from_ranges(ranges);
        Self { rule, remote: (!addresses.is_empty()).then(|| Remote::Addresses(Arc::new(addresses))) }
    }

    /// Named ports are those of `subject`, which is the destination.
    fn ingress(&self, subject: &Pod) -> Vec<Grant> {
        let Some(remote) = &self.remote else { return Vec::new() };
        let Some(ports) = &self.rule.ports else { return vec![(remote.clone(), None)] };
        ports.iter().filter_map(|port| subject.resolve(port)).map(|range| (remote.clone(), Some(range))).collect()
    }

    fn egress(&self, view: View<'_>) -> Vec<Grant> {
        let mut grants = self.dns(view);
        let Some(remote) = &self.remote else { return grants };
        let Some(ports) = &self.rule.ports else {
            grants.push((remote.clone(), None));
            return grants;
        };
        for port in ports {
            match port {
                Port::Numbered(range) => grants.push((remote.clone(), Some(*range))),
                Port::Named(..) => grants.extend(self.named_egress(port, view)),
            }
        }
        grants
    }

    /// A name can stand for a different number in each destination Pod, so the peers are grouped by number.
    fn named_egress(&self, port: &Port, view: View<'_>) -> Vec<Grant> {
        let mut groups: BTreeMap<PortRange, Vec<(IpAddr, IpAddr)>> = BTreeMap::new();
        let namespaces = &view.cluster.namespaces;
        for (address, pod) in view.pods().filter(|(ip, pod)| self.rule.allows_peer(pod, Some(**ip), namespaces)) {
            if let Some(range) = pod.resolve(port) {
                groups.entry(range).or_default().push((*address, *address));
            }
        }
        let grant = |(range, pods)| (Remote::Addresses(Arc::new(AddressSet::from_ranges(pods))), Some(range));
        groups.into_iter().map(grant).collect()
    }

    /// Policies allow DNS by selecting CoreDNS's Pods or port 53. Trireme's DNS server is not a Pod and may listen on
    /// another port, so a rule that would allow such a Pod allows the DNS Service.
    fn dns(&self, view: View<'_>) -> Vec<Grant> {
        let Some(&address) = view.cluster.dns_service_ips.iter().find(|ip| view.family.has(**ip)) else {
            return Vec::new();
        };
        let server = dns_pod();
        if !self.rule.allows_peer(&server, Some(address), &view.cluster.namespaces) {
            return Vec::new();
        }
        let ports = server.named_ports.iter().map(|(_, port)| *port);
        let allowed = ports.filter(|port| self.rule.allows_port(&server, *port));
        allowed.map(|port| (Remote::Service(address), Some(port))).collect()
    }
}

/// A CoreDNS Pod, as kubeadm deploys it.
fn dns_pod() -> Pod {
    let port = |name: &str, protocol| (name.to_owned(), PortRange::single(protocol, DNS_PORT));
    Pod {
        namespace: "kube-system".to_owned(),
        name: "coredns".to_owned(),
        node: String::new(),
        labels: Labels::from([("k8s-app".to_owned(), "kube-dns".to_owned())]),
        addresses: Vec::new(),
        named_ports: vec![port("dns", Protocol::Udp), port("dns-tcp", Protocol::Tcp)],
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const DNS: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 96, 0, 10));

    fn address(host: u8) -> IpAddr {
        [10, 244, 0, host].into()
    }

    /// Pods 1 (`app=a`) and 2 are on node `n1`, and Pod 3 is on `n2`. Each has a port `http` of 8000 plus its number.
    fn cluster(spec: &Value) -> Snapshot {
        let pod = |host: u8, app: &str, node: &str| {
            let ports = json!([{"name": "http", "containerPort": 8000 + u16::from(host)}]);
            let pod = json!({
                "metadata": {"namespace": "x", "labels": {"app": app}},
                "spec": {"nodeName": node, "containers": [{"ports": ports}]},
            });
            (address(host), Arc::new(Pod::parse(&pod).unwrap()))
        };
        let policy = Policy::parse(&json!({"metadata": {"namespace": "x", "name": "p"}, "spec": spec}));
        Snapshot {
            policies: vec![Arc::new(policy)],
            pods: [pod(1, "a", "n1"), pod(2, "b", "n1"), pod(3, "b", "n2")].into(),
            namespaces: [("kube-system".to_owned(), Labels::new())].into(),
            dns_service_ips: vec![DNS],
        }
    }

    fn egress_of_first_pod(rule: &Value) -> Vec<Grant> {
        let plan = plan(&cluster(&json!({"policyTypes": ["Egress"], "egress": [rule]})), "n1");
        let Access::Isolated(allowances) = &plan[&Direction::Egress][&address(1)] else { panic!("{plan:?}") };
        allowances.iter().map(|allowance| (allowance.remote.clone(), allowance.ports)).collect()
    }

    #[test]
    fn only_directions_with_a_policy_are_filtered_and_only_for_local_pods() {
        assert!(plan(&Snapshot::default(), "n1").is_empty());
        let plan = plan(&cluster(&json!({"podSelector": {"matchLabels": {"app": "a"}}})), "n1");
        let ingress = [(address(1), Access::Isolated(Vec::new())), (address(2), Access::Unrestricted)];
        assert_eq!(plan, [(Direction::Ingress, ingress.into())].into());
    }

    #[test]
    fn a_named_egress_port_is_resolved_in_each_destination() {
        let rule = json!({"to": [{"podSelector": {"matchLabels": {"app": "b"}}}], "ports": [{"port": "http"}]});
        let grant = |host: u8, port: u16| {
            let pod = AddressSet::from_ranges([(address(host), address(host))]);
            (Remote::Addresses(Arc::new(pod)), Some(PortRange::single(Protocol::Tcp, port)))
        };
        assert_eq!(egress_of_first_pod(&rule), [grant(2, 8002), grant(3, 8003)]);
    }

    #[test]
    fn a_rule_for_coredns_allows_the_dns_service() {
        let to = |app: &str| json!([{"namespaceSelector": {}, "podSelector": {"matchLabels": {"k8s-app": app}}}]);
        let rule = json!({"to": to("kube-dns"), "ports": [{"port": 53, "protocol": "UDP"}]});
        assert_eq!(egress_of_first_pod(&rule), [(Remote::Service(DNS), Some(PortRange::single(Protocol::Udp, 53)))]);
        assert_eq!(egress_of_first_pod(&json!({"to": to("other")})), []);
    }
}
