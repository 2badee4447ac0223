//! Follows a connection from a Pod to a Service: DNS, egress, the Service, ingress and the listener.

use serde_json::json;
use trireme_machinery::tree::items;
use trireme_netpol::{Connection, Direction, Namespaces, Peer, Pod, Policy, PortRange, Protocol, Rule};

use crate::diagnosis::{Component, Diagnosis};
use crate::facts::Facts;
use crate::object::Object;
use crate::pod::sockets::Sockets;
use crate::report::{self, Report};
use crate::service::network_policy::{describe_policies, target_port};
use crate::{pod, service};

const STEPS: [&str; 5] = ["DNS", "egress", "the Service", "ingress", "the listener"];

/// Diagnoses connections to the subject, which must be a Service or a Pod, from a Pod or from a Pod of a workload.
#[must_use]
pub fn diagnose_connection(facts: &Facts, client: &Object) -> Report {
    let mut report = crate::report(facts);
    let Some(service) = facts.subject().filter(|_| report.diagnosis.component != Component::Store) else {
        return report;
    };
    facts.has_all("ReplicaSet", client.namespace());
    facts.has_all("Pod", client.namespace());
    let Some(pod) = crate::graph::Graph::of(facts, client).samples.first().copied() else {
        let diagnosis = Diagnosis::new(Component::Client, "NoClient", format!("{client} has no running Pod."));
        return diagnosis.into();
    };
    let mut faults = faults(facts, pod, service).into_iter();
    report.diagnosis = match faults.next() {
        Some(first) => first,
        None if report.diagnosis.is_inconclusive() => report.diagnosis,
        None => {
            let sentence = format!("Nothing blocks connections from {pod} to {service}.");
            let hint = (pod.namespace() != service.namespace())
                .then(|| format!("from another namespace, its name is {}.{}", service.name(), service.namespace()));
            let notes = match service.kind() {
                "Pod" => vec![describe_pod_name(service)],
                _ => crate::behavior::describe(facts, service),
            };
            let healthy = Diagnosis::new(Component::None, "Healthy", sentence);
            hint.into_iter().fold(notes.iter().fold(healthy, |it, note| it.because(note)), Diagnosis::next)
        }
    };
    report.other_faults = faults.collect();
    if report.diagnosis.component == Component::None {
        report.warnings.extend(crate::dependency::warnings(facts, pod));
    }
    report.checked = STEPS.map(str::to_owned).into();
    report.not_checked = report::not_checked(facts);
    if service.kind() == "Pod" {
        report.checked =
            vec!["DNS, the Pod, and egress and ingress for the ports that it declares or listens on".to_owned()];
    }
    report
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

/// In the order in which a connection meets them.
pub(crate) fn faults(facts: &Facts, client: &Object, service: &Object) -> Vec<Diagnosis> {
    let blocked = |direction| diagnose_policies(facts, client, service, direction);
    facts.has_all("Pod", service.namespace());
    facts.has_all("EndpointSlice", service.namespace());
    let ingress = blocked(Direction::Ingress);
    let own = if service.kind() == "Pod" { pod::diagnose(facts, service) } else { service::diagnose(facts, service) };
    let own = own.filter(|own| ingress.is_none() || own.reason != "BlockedByNetworkPolicy");
    let local = diagnose_local_only(facts, client, service);
    [diagnose_dns(facts, client, service.kind() == "Service"), blocked(Direction::Egress), own, local, ingress]
        .into_iter()
        .flatten()
        .collect()
}

/// The Pod resolves no name, or none of the cluster if it needs one.
pub(crate) fn diagnose_dns(facts: &Facts, pod: &Object, needs_cluster_name: bool) -> Option<Diagnosis> {
    let policy = pod.text("/spec/dnsPolicy");
    let (reason, cause, remedy) = match policy {
        _ if !needs_cluster_name => return diagnose_dns_egress(facts, pod),
        "ClusterFirst" if pod.at("/spec/hostNetwork") == true => {
            ("HostNetworkDns", "uses its node's network and so its node's DNS", "ClusterFirstWithHostNet")
        }
        "Default" => ("NodeDns", "has the dnsPolicy Default, which means its node's DNS", "ClusterFirst"),
        _ => return diagnose_dns_egress(facts, pod),
    };
    let diagnosis = Diagnosis::new(Component::Client, reason, format!("{pod} {cause}. That does not know Services."));
    Some(diagnosis.field(pod, "spec.dnsPolicy", policy).next(format!("set spec.dnsPolicy to {remedy}")))
}

fn diagnose_local_only(facts: &Facts, client: &Object, service: &Object) -> Option<Diagnosis> {
    let (node, pods) = (client.text("/spec/nodeName"), service::selected_pods(facts, service));
    let is_elsewhere = !pods.is_empty() && pods.iter().all(|pod| pod.text("/spec/nodeName") != node);
    (is_elsewhere && service.text("/spec/internalTrafficPolicy") == "Local").then(|| {
        let sentence =
            format!("{service} has internalTrafficPolicy: Local, and no Pod on {node}, where {client} runs.");
        Diagnosis::new(Component::Client, "NoLocalEndpoints", sentence)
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

/// The Pod's policies let no query reach the cluster's DNS, wherever that runs.
pub(crate) fn diagnose_dns_egress(facts: &Facts, object: &Object) -> Option<Diagnosis> {
    let pod = Pod::parse(&object.0).filter(|_| !matches!(object.text("/spec/dnsPolicy"), "None" | "Default"))?;
    let mut isolating = policies(facts, &pod.namespace)?;
    isolating.retain(|policy| policy.isolates(&pod, Direction::Egress));
    let may_be_dns = |peer: &Peer| !matches!(peer, Peer::InNamespace(namespace, _) if namespace != "kube-system");
    let allows = |rule: &Rule| {
        let has_named_port =
            rule.ports.iter().flatten().any(|port| matches!(port, trireme_netpol::Port::Named(Protocol::Udp, _)));
        (has_named_port || rule.allows_port(&pod, PortRange::single(Protocol::Udp, 53)))
            && rule.peers.as_ref().is_none_or(|peers| peers.iter().any(may_be_dns))
    };
    if isolating.is_empty()
        || isolating.iter().filter_map(|policy| policy.rules(Direction::Egress)).flatten().any(allows)
    {
        return None;
    }
    let names = describe_policies(&isolating);
    let sentence =
        format!("{names} lets {object} send nothing to the cluster's DNS on port 53/UDP, so it resolves no name.");
    let diagnosis = with_rules(
        facts,
        Diagnosis::new(Component::Client, "DnsBlockedByNetworkPolicy", sentence),
        &isolating,
        "egress",
    );
    Some(diagnosis.next(format!("add a rule for UDP and TCP port 53 to spec.egress of {names}")))
}

/// The policies block one of the Service's ports on all of its Pods.
fn diagnose_policies(facts: &Facts, client: &Object, service: &Object, direction: Direction) -> Option<Diagnosis> {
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
        _ => (
            service::selected_pods(facts, service),
            service.list("/spec/ports").to_vec(),
            format!("the Pods of {service}"),
        ),
    };
    let backends = Vec::from_iter(backends.into_iter().filter_map(|pod| Pod::parse(&pod.0)));
    let (port, blocking) = ports.iter().filter_map(target_port).find_map(|port| {
        let block = |to: &Pod| {
            let port = to.resolve(&port)?;
            let addresses = [&from, to].map(|pod| crate::service::network_policy::address_for(facts, pod, service));
            Some((
                port,
                Connection { from: &from, to, port }.blocked_between(addresses, direction, &policies, &namespaces),
            ))
        };
        let blocks = Vec::from_iter(backends.iter().filter_map(block));
        blocks.iter().all(|(_, policies)| !policies.is_empty()).then(|| blocks.into_iter().next())?
    })?;
    let (names, field) = (describe_policies(blocking.iter().copied()), if is_egress { "egress" } else { "ingress" });
    let port = format!("{}/{}", port.first, port.protocol);
    let sentence = format!("No {field} rule of {names} allows {client} to reach {target} on port {port}.");
    let diagnosis =
        with_rules(facts, Diagnosis::new(Component::Client, "BlockedByNetworkPolicy", sentence), blocking, field);
    Some(diagnosis.next(format!(
        "add a rule for port {port}, which is the Pods' and not the Service's, to spec.{field} of {names}"
    )))
}

fn with_rules<'a>(
    facts: &Facts,
    diagnosis: Diagnosis,
    policies: impl IntoIterator<Item = &'a Policy>,
    field: &str,
) -> Diagnosis {
    let objects =
        policies.into_iter().filter_map(|policy| facts.find("NetworkPolicy", &policy.namespace, &policy.name));
    objects.fold(diagnosis, |diagnosis, policy| {
        let rules = policy.at(&format!("/spec/{field}"));
        diagnosis.field(
            policy,
            &format!("spec.{field}"),
            if rules.is_null() { "empty".to_owned() } else { rules.to_string() },
        )
    })
}
