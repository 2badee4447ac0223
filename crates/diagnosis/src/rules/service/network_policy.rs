//! Checks whether NetworkPolicies block clients from reaching a Service's Pods.
//!
//! Only the Service's namespace is read, and the clients are unknown. So policies are the fault only if they admit no
//! client at all; if they admit some, a hint names them.

use std::{collections::BTreeSet, net::IpAddr};

use serde_json::Value;
use trireme_netpol::{Connection, Direction, Namespaces, Peer, Pod, Policy, Port, PortRange, Protocol, Rule};

use super::endpoints;
use crate::model::text::{namespace_arg, quoted};
use crate::model::{Component, Facts, Finding, Object, Reason};

/// How many blocked Pods a hint lists.
const MAX_LISTED_PODS: usize = 3;

/// A Service port that the policies close to all clients, on all of the Service's Pods.
pub(super) fn diagnose(facts: &Facts, service: &Object) -> Option<Finding> {
    let view = NamespaceView::new(facts, service)?;
    let (backend, port) = view.ports.iter().find_map(|targets| {
        let is_closed = targets.iter().all(|(backend, port)| view.is_closed(backend, *port));
        targets.first().filter(|_| is_closed)
    })?;
    let isolating: Vec<&Policy> = view.isolating(backend).collect();
    let port_name = format!("{}/{}", port.first, port.protocol);
    let finding = match view.rules_for(backend, *port).next() {
        None => format!("no ingress rule allows port {port_name}"),
        Some(_) => format!("port {port_name} is open only to Pods that do not exist"),
    };
    let sentence = format!("{service} is blocked by {}: {finding}.", describe_policies(isolating.iter().copied()));
    let mut finding = Finding::new(Component::Client, Reason::BlockedByNetworkPolicy, sentence);
    for object in isolating.iter().filter_map(|policy| facts.find("NetworkPolicy", &policy.namespace, &policy.name)) {
        let rules = object.list("/spec/ingress");
        let rules = if rules.is_empty() { "empty".to_owned() } else { Value::from(rules).to_string() };
        finding = finding.field(object, "spec.podSelector", format!("selects Pod {}", backend.name));
        finding = finding.field(object, "spec.ingress", rules);
    }
    let describe_command = format!(
        "kubectl describe networkpolicy {}{}",
        quoted(&isolating.first()?.name),
        namespace_arg(service.namespace())
    );
    Some(
        finding.next(format!("add an ingress rule that allows its clients on port {port_name}")).next(describe_command),
    )
}

/// The Service is exposed outside the cluster, but its policies admit only Pods.
pub(super) fn external_warning(facts: &Facts, service: &Object) -> Option<Finding> {
    let kind = Some(service.text("/spec/type")).filter(|kind| matches!(*kind, "LoadBalancer" | "NodePort"))?;
    let view = NamespaceView::new(facts, service)?;
    let admits_addresses =
        |rule: &Rule| rule.peers.as_ref().is_none_or(|peers| peers.iter().any(|peer| matches!(peer, Peer::Block(_))));
    let (backend, port) = view.ports.iter().filter_map(|targets| targets.first()).find(|(backend, port)| {
        view.isolating(backend).next().is_some() && !view.rules_for(backend, *port).any(admits_addresses)
    })?;
    let names = describe_policies(view.isolating(backend));
    let sentence =
        format!("{service} has the type {kind}, but {names} admits only Pods, and no client outside the cluster.");
    let remedy = format!("add an ingress rule for port {} with an ipBlock, or without from, to {names}", port.first);
    Some(Finding::new(Component::Client, Reason::BlockedByNetworkPolicy, sentence).next(remedy))
}

/// Names the policies that block some clients of an otherwise healthy Service.
pub(super) fn hint(facts: &Facts, service: &Object) -> Option<String> {
    let view = NamespaceView::new(facts, service)?;
    let (pods, mut blocking, mut clients) = (Vec::from_iter(view.pods()), Vec::new(), BTreeSet::new());
    // One Pod per port: the replicas of a workload share their labels.
    let targets = || view.ports.iter().filter_map(|targets| targets.first());
    for (to, port) in targets() {
        for from in pods.iter().filter(|pod| !view.is_backend(pod)) {
            for direction in [Direction::Egress, Direction::Ingress] {
                let addresses = [from, to].map(|pod| address_for(pod, service));
                let connection = Connection { from, to, port: *port };
                let policies = connection.blocked_by(addresses, direction, &view.policies, &view.namespaces);
                clients.extend((!policies.is_empty()).then_some(from.name.as_str()));
                blocking.extend(policies);
            }
        }
    }
    // Without the namespace's labels, a rule with a namespaceSelector would seem to match nothing.
    if !clients.is_empty() && !view.namespaces.is_empty() {
        let mut listed: Vec<&str> = clients.iter().copied().take(MAX_LISTED_PODS).collect();
        listed.extend((clients.len() > MAX_LISTED_PODS).then_some("others"));
        return Some(format!(
            "if connections fail: those from {} are blocked by {}",
            listed.join(", "),
            describe_policies(blocking)
        ));
    }
    let is_restricted = |(backend, port): &&Target| view.rules_for(backend, *port).all(|rule| rule.peers.is_some());
    let restricting: Vec<&Policy> = targets().filter(is_restricted).flat_map(|(pod, _)| view.isolating(pod)).collect();
    (!restricting.is_empty())
        .then(|| format!("if connections fail: its clients are limited by {}", describe_policies(restricting)))
}

/// A Pod's address in the primary family of the Service or Pod that is connected to.
pub(crate) fn address_for(pod: &Pod, destination: &Object) -> Option<IpAddr> {
    let is_ipv6 = destination.text("/spec/ipFamilies/0") == "IPv6" || destination.text("/status/podIP").contains(':');
    pod.addresses.iter().copied().find(|address| address.is_ipv6() == is_ipv6)
}

/// `NetworkPolicy default/a` or `NetworkPolicies default/a, default/b`.
pub(crate) fn describe_policies<'a>(policies: impl IntoIterator<Item = &'a Policy>) -> String {
    let names: BTreeSet<String> = policies.into_iter().map(ToString::to_string).collect();
    let kind = if names.len() == 1 { "NetworkPolicy" } else { "NetworkPolicies" };
    format!("{kind} {}", Vec::from_iter(names).join(", "))
}

/// A ready Pod of the Service, and the target port that a Service port resolves to on it.
type Target = (Pod, PortRange);

/// The Service's namespace, as policies see it.
struct NamespaceView<'f> {
    facts: &'f Facts,
    namespace: String,
    policies: Vec<Policy>,
    has_all_pods: bool,
    namespaces: Namespaces,
    /// The targets of each Service port.
    ports: Vec<Vec<Target>>,
}

impl<'f> NamespaceView<'f> {
    /// `None` unless there are policies and all could be read: a missing one might allow what the others block.
    fn new(facts: &'f Facts, service: &Object) -> Option<Self> {
        let namespace = service.namespace();
        let policies =
            Vec::from_iter(facts.in_namespace("NetworkPolicy", namespace).map(|policy| Policy::parse(&policy.0)));
        if policies.is_empty() || !facts.is_fully_listed("NetworkPolicy") {
            return None;
        }
        let backends = endpoints::ready_pods(facts, service).into_iter().map(|pod| Pod::parse(&pod.0));
        // A backend on the host's network is always reachable.
        let backends: Vec<Pod> = backends.collect::<Option<_>>()?;
        let targets = |port: &Value| -> Vec<Target> {
            let Some(port) = target_port(port) else { return Vec::new() };
            backends.iter().filter_map(|pod| Some((pod.clone(), pod.resolve(&port)?))).collect()
        };
        let labels = facts.find("Namespace", "", namespace).map(|object| trireme_netpol::labels(&object.0));
        Some(Self {
            policies,
            facts,
            namespace: namespace.to_owned(),
            has_all_pods: facts.is_fully_listed("Pod"),
            namespaces: labels.map(|labels| (namespace.to_owned(), labels)).into_iter().collect(),
            ports: service.list("/spec/ports").iter().map(targets).collect(),
        })
    }

    fn pods(&self) -> impl Iterator<Item = Pod> {
        self.facts.in_namespace("Pod", &self.namespace).filter_map(|pod| Pod::parse(&pod.0))
    }

    fn is_backend(&self, pod: &Pod) -> bool {
        self.ports.iter().flatten().any(|(backend, _)| backend.name == pod.name)
    }

    fn isolating<'a>(&'a self, backend: &'a Pod) -> impl Iterator<Item = &'a Policy> {
        self.policies.iter().filter(|policy| policy.isolates(backend, Direction::Ingress))
    }

    /// The ingress rules that open this port to their peers.
    fn rules_for<'a>(&'a self, backend: &'a Pod, port: PortRange) -> impl Iterator<Item = &'a Rule> {
        let rules = self.isolating(backend).filter_map(|policy| policy.rules(Direction::Ingress)).flatten();
        rules.filter(move |rule| rule.allows_port(backend, port))
    }

    fn is_closed(&self, backend: &Pod, port: PortRange) -> bool {
        let may_exist = |peer: &Peer| match peer {
            Peer::InNamespace(..) if self.has_all_pods => self.pods().any(|pod| peer.matches(&pod, &self.namespaces)),
            _ => true,
        };
        let admits_a_client = |rule: &Rule| rule.peers.as_ref().is_none_or(|peers| peers.iter().any(may_exist));
        self.isolating(backend).next().is_some() && !self.rules_for(backend, port).any(admits_a_client)
    }
}

pub(crate) fn target_port(port: &Value) -> Option<Port> {
    let protocol = Protocol::from_port(port)?;
    if let Some(name) = port["targetPort"].as_str() {
        return Some(Port::Named(protocol, name.to_owned()));
    }
    let number = port["targetPort"].as_u64().or(port["port"].as_u64())?;
    Some(Port::Numbered(PortRange::single(protocol, number.try_into().ok()?)))
}
