//! Follows a connection from a Pod to a Service: DNS, egress, the Service, ingress and the listener.

use serde_json::json;
use trireme_machinery::tree::items;
use trireme_netpol::{Connection, Direction, Labels, Namespaces, Peer, Pod, Policy, PortRange, Protocol, Rule};

use crate::model::{Component, Facts, Finding, Object, Reason, graph};
use crate::rules::behavior;
use crate::rules::pod::sockets::Sockets;
use crate::rules::pod::{self};
use crate::rules::service::network_policy::{address_for, describe_policies, target_port};
use crate::rules::service::{self};

const DNS_NAMESPACE: &str = "kube-system";
const DNS_LABEL: (&str, &str) = ("k8s-app", "kube-dns");

/// The steps that [`faults`] checks for a Service or a Pod.
pub(crate) fn steps(destination: &Object) -> Vec<String> {
    let steps: &[&str] = match destination.kind() {
        "Pod" => &["DNS, the Pod, and egress and ingress for the ports that it declares or listens on"],
        _ => &["DNS", "egress", "the Service", "ingress", "the listener"],
    };
    steps.iter().map(|step| (*step).to_owned()).collect()
}

/// The finding of a connection without a fault.
pub(crate) fn describe(facts: &Facts, pod: &Object, destination: &Object) -> Finding {
    let (name, namespace) = (destination.name(), destination.namespace());
    let hint =
        (pod.namespace() != namespace).then(|| format!("from another namespace, its name is {name}.{namespace}"));
    let notes = match destination.kind() {
        "Pod" => vec![describe_pod_name(destination)],
        _ => behavior::describe(facts, destination),
    };
    let sentence = format!("No fault was found on the path from {pod} to {destination}.");
    let healthy = Finding::new(Component::None, Reason::Healthy, sentence);
    hint.into_iter().fold(notes.iter().fold(healthy, |it, note| it.because(note)), Finding::next)
}

fn describe_pod_name(pod: &Object) -> String {
    match (pod.text("/spec/hostname"), pod.text("/spec/subdomain")) {
        ("", _) | (_, "") => format!(
            "Its address is {}. It has no DNS name of its own, which takes spec.hostname and a spec.subdomain that names a headless Service.",
            pod.text("/status/podIP")
        ),
        (hostname, subdomain) => {
            format!("Its name is {hostname}.{subdomain}, if the headless Service {subdomain} selects it.")
        }
    }
}

/// In the order in which a connection meets them. Without a port, all of the Service's are checked.
pub(crate) fn faults(facts: &Facts, client: &Object, service: &Object, port: Option<u16>) -> Vec<Finding> {
    let blocked = |direction| diagnose_policies(facts, client, service, port, direction);
    facts.has_all("Pod", service.namespace());
    facts.has_all("EndpointSlice", service.namespace());
    let ingress = blocked(Direction::Ingress);
    let own = if service.kind() == "Pod" { pod::diagnose(facts, service) } else { service::diagnose(facts, service) };
    let own = own.filter(|own| ingress.is_none() || own.reason != Reason::BlockedByNetworkPolicy);
    let local = diagnose_local_only(facts, client, service);
    let own = own.or_else(|| service::diagnose_port(facts, service, port?));
    [diagnose_dns(facts, client, service.kind() == "Service"), blocked(Direction::Egress), own, local, ingress]
        .into_iter()
        .flatten()
        .collect()
}

/// The Pod resolves no name, or none of the cluster if it needs one.
pub(crate) fn diagnose_dns(facts: &Facts, pod: &Object, needs_cluster_name: bool) -> Option<Finding> {
    let policy = pod.text("/spec/dnsPolicy");
    let (reason, cause, remedy) = match policy {
        _ if !needs_cluster_name => return diagnose_dns_egress(facts, pod),
        "ClusterFirst" if pod.at("/spec/hostNetwork") == true => {
            ("HostNetworkDns", "uses its node's network and so its node's DNS", "ClusterFirstWithHostNet")
        }
        "Default" => ("NodeDns", "has the dnsPolicy Default, which means its node's DNS", "ClusterFirst"),
        _ => return diagnose_dns_egress(facts, pod),
    };
    let finding = Finding::new(Component::Client, reason, format!("{pod} {cause}. That does not know Services."));
    Some(finding.field(pod, "spec.dnsPolicy", policy).next(format!("set spec.dnsPolicy to {remedy}")))
}

fn diagnose_local_only(facts: &Facts, client: &Object, service: &Object) -> Option<Finding> {
    let (node, pods) = (client.text("/spec/nodeName"), graph::selected_pods(facts, service));
    let is_elsewhere = !pods.is_empty() && pods.iter().all(|pod| pod.text("/spec/nodeName") != node);
    (is_elsewhere && service.text("/spec/internalTrafficPolicy") == "Local").then(|| {
        let sentence =
            format!("{service} has internalTrafficPolicy: Local, and no Pod on {node}, where {client} runs.");
        Finding::new(Component::Client, Reason::NoLocalEndpoints, sentence)
            .next("set spec.internalTrafficPolicy to Cluster")
    })
}

/// `None` unless all could be read, since a missing one might allow what the others block.
fn policies(facts: &Facts, namespace: &str) -> Option<Vec<Policy>> {
    let parse = |policy: &Object| Policy::parse(&policy.0);
    facts
        .has_all("NetworkPolicy", namespace)
        .then(|| facts.in_namespace("NetworkPolicy", namespace).map(parse).collect())
}

/// The Pod's policies let no query reach the cluster's DNS.
pub(crate) fn diagnose_dns_egress(facts: &Facts, object: &Object) -> Option<Finding> {
    let pod = Pod::parse(&object.0).filter(|_| !matches!(object.text("/spec/dnsPolicy"), "None" | "Default"))?;
    let mut isolating = policies(facts, &pod.namespace)?;
    isolating.retain(|policy| policy.isolates(&pod, Direction::Egress));
    let allows = |rule: &Rule| {
        let has_named_port =
            rule.ports.iter().flatten().any(|port| matches!(port, trireme_netpol::Port::Named(Protocol::Udp, _)));
        (has_named_port || rule.allows_port(&pod, PortRange::single(Protocol::Udp, 53)))
            && rule.peers.as_ref().is_none_or(|peers| peers.iter().any(|peer| may_be_dns(facts, peer)))
    };
    if isolating.is_empty()
        || isolating.iter().filter_map(|policy| policy.rules(Direction::Egress)).flatten().any(allows)
    {
        return None;
    }
    let names = describe_policies(&isolating);
    let sentence =
        format!("{names} lets {object} send nothing to the cluster's DNS on port 53/UDP, so it resolves no name.");
    let finding = with_rules(
        facts,
        Finding::new(Component::Client, Reason::DnsBlockedByNetworkPolicy, sentence),
        &isolating,
        "egress",
    );
    Some(finding.next(format!(
        "add a rule for UDP and TCP port 53 to spec.egress of {names}; if it has a namespaceSelector, that must match \
         kubernetes.io/metadata.name: kube-system"
    )))
}

/// False only if the peer is known not to match the cluster's DNS.
fn may_be_dns(facts: &Facts, peer: &Peer) -> bool {
    let (namespaces, pods) = match peer {
        Peer::InNamespace(namespace, _) => return namespace == DNS_NAMESPACE,
        Peer::Block(_) => return true,
        Peer::AcrossNamespaces { namespaces, pods } => (namespaces, pods),
    };

    // Some distributions run their DNS elsewhere.
    if facts.look_up("Service", DNS_NAMESPACE, "kube-dns").found().is_none() {
        return true;
    }
    let Some(namespace) = facts.look_up("Namespace", "", DNS_NAMESPACE).found() else { return true };
    if !namespaces.matches(&trireme_netpol::labels(&namespace.0)) {
        return false;
    }

    // Trireme's DNS is no Pod, and counts as one with only this label. Real Pods may have more.
    let (key, value) = DNS_LABEL;
    if pods.matches(&Labels::from([(key.to_owned(), value.to_owned())])) || !facts.has_all("Pod", DNS_NAMESPACE) {
        return true;
    }
    facts.with_label("Pod", DNS_NAMESPACE, DNS_LABEL).any(|pod| pods.matches(&trireme_netpol::labels(&pod.0)))
}

/// The policies block a port on one of the Service's Pods. A Pod can always reach itself.
fn diagnose_policies<'a>(
    facts: &'a Facts,
    client: &Object,
    service: &'a Object,
    port: Option<u16>,
    direction: Direction,
) -> Option<Finding> {
    let (from, is_egress) = (Pod::parse(&client.0)?, direction == Direction::Egress);
    let policies = policies(facts, if is_egress { client.namespace() } else { service.namespace() })
        .filter(|all| !all.is_empty())?;
    let labels =
        |name: &str| Some((name.to_owned(), trireme_netpol::labels(&facts.look_up("Namespace", "", name).found()?.0)));
    let [own, other] = [client.namespace(), service.namespace()].map(labels);
    let namespaces = Namespaces::from([own?, other?]);
    let (backends, ports, target) = match service.kind() {
        "Pod" => {
            let declared = service.containers().flat_map(|container| items(&container["ports"]));
            let ports = declared.map(|port| json!({"port": port["containerPort"], "protocol": port["protocol"]}));
            let listening = Sockets::of(facts, service).into_iter().flat_map(|sockets| sockets.ports());
            (vec![service], ports.chain(listening).collect(), service.to_string())
        }
        _ => {
            let mut pods = graph::selected_pods(facts, service);
            if pods.iter().any(|pod| pod.is_ready() && pod.uid() != client.uid()) {
                pods.retain(|pod| pod.is_ready());
            }
            let ports = match port {
                Some(port) if service.text("/spec/clusterIP") == "None" => vec![json!({"port": port})],
                Some(port) => service.list("/spec/ports").iter().filter(|it| it["port"] == port).cloned().collect(),
                None => service.list("/spec/ports").to_vec(),
            };
            (pods, ports, format!("the Pods of {service}"))
        }
    };
    let others = backends.into_iter().filter(|pod| pod.uid() != client.uid());
    let backends = Vec::from_iter(others.filter_map(|pod| Some((pod, Pod::parse(&pod.0)?))));
    let (backend, port, blocking, is_partial) = ports.iter().filter_map(target_port).find_map(|port| {
        let block = |(object, to): &(&'a Object, Pod)| {
            let port = to.resolve(&port)?;
            let addresses = [&from, to].map(|pod| address_for(pod, service));
            let connection = Connection { from: &from, to, port };
            Some((*object, port, connection.blocked_by(addresses, direction, &policies, &namespaces)))
        };
        let blocks = Vec::from_iter(backends.iter().filter_map(block));
        let is_partial = blocks.iter().any(|(.., policies)| policies.is_empty());
        blocks
            .into_iter()
            .find(|(.., policies)| !policies.is_empty())
            .map(|(to, port, policies)| (to, port, policies, is_partial))
    })?;
    let target = if is_partial { format!("{backend}, one of {target},") } else { target };
    let (names, field) = (describe_policies(blocking.iter().copied()), if is_egress { "egress" } else { "ingress" });
    let port = format!("{}/{}", port.first, port.protocol);
    let sentence = format!("No {field} rule of {names} allows {client} to reach {target} on port {port}.");
    let finding =
        with_rules(facts, Finding::new(Component::Client, Reason::BlockedByNetworkPolicy, sentence), blocking, field);
    let labels = |pod: &Object| pod.at("/metadata/labels").to_string();
    let finding =
        finding.field(client, "metadata.labels", labels(client)).field(backend, "metadata.labels", labels(backend));
    Some(finding.quoting(&*port).next(format!(
        "add a rule for port {port}, which is the Pods' and not the Service's, to spec.{field} of {names}"
    )))
}

fn with_rules<'a>(
    facts: &Facts,
    finding: Finding,
    policies: impl IntoIterator<Item = &'a Policy>,
    field: &str,
) -> Finding {
    let objects =
        policies.into_iter().filter_map(|policy| facts.find("NetworkPolicy", &policy.namespace, &policy.name));
    objects.fold(finding, |finding, policy| {
        let rules = policy.at(&format!("/spec/{field}"));
        finding.field(
            policy,
            &format!("spec.{field}"),
            if rules.is_null() { "empty".to_owned() } else { rules.to_string() },
        )
    })
}
