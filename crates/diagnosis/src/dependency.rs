//! Follows an application's error to what it depends on: a Service, DNS or the API server.

use serde_json::Value;
use trireme_machinery::tree::items;

use crate::diagnosis::{Component, Diagnosis};
use crate::facts::Facts;
use crate::graph::Graph;
use crate::object::Object;
use crate::pod::logs::{Log, mentions};
use crate::{access, connection};

/// The errors of common resolvers and clients. The first group is followed by the name.
const BEFORE_UNKNOWN_NAME: [&str; 9] = [
    "lookup ",
    "bad address ",
    "enotfound ",
    "eai_again ",
    "translate host name ",
    "resolve host: ",
    "can't resolve ",
    "unknownhostexception: ",
    "host not found in upstream ",
];
const UNKNOWN_NAME: [&str; 4] =
    ["no such host", "name or service not known", "name resolution", "unknown mysql server host"];
const NO_CONNECTION: [&str; 7] =
    ["refused", "timed out", "timeout", "no route to host", "can't connect", "could not connect", "unreachable"];

/// The cause behind `symptom`, if the log of one of the graph's Pods points to it.
pub(crate) fn diagnose(facts: &Facts, graph: &Graph<'_>, symptom: &Diagnosis) -> Option<Diagnosis> {
    let pod = graph.pods.iter().find(|pod| symptom.sentence.contains(&format!("{pod} ")))?;
    let log = Log::of_failing_container(facts, pod)?;
    let (line, cause) =
        log.lines().rev().find_map(|line| Some((line, follow(facts, pod, log.container, &line.to_lowercase())?)))?;
    let cause = cause.because(&format!("Container {} of {pod} reports: {line}", log.name()));
    Some(Diagnosis { since: cause.since.or(symptom.since), ..log.add_evidence(cause) })
}

fn follow(facts: &Facts, pod: &Object, container: &Value, line: &str) -> Option<Diagnosis> {
    if mentions(line, &["is forbidden", "403"]) {
        return access::diagnose_account(facts, pod.namespace(), pod.text("/spec/serviceAccountName"), Some(pod));
    }
    let unknown = unknown_name(line);
    if unknown.is_some() || mentions(line, &UNKNOWN_NAME) {
        if let Some(blocked) = connection::diagnose_dns_egress(facts, pod) {
            return Some(blocked);
        }
    } else if !mentions(line, &NO_CONNECTION) {
        return None;
    }
    // A client often leaves the name out of its error.
    let variables = items(&container["env"]).filter_map(|variable| variable["value"].as_str());
    let named = hosts(line).find_map(|host| find_service(facts, pod, host));
    let has_address = unknown.is_some() || mentions(line, &["127.0.0.1", "localhost", "::1"]);
    let configured = variables.filter(|_| named.is_none() && !has_address).flat_map(hosts);
    let services = named.into_iter().chain(configured.filter_map(|host| find_service(facts, pod, host)));
    let is_own =
        |service: &&Object| crate::service::selector(service).is_some_and(|selector| selector.matches(&pod.labels()));
    let fault = services.filter(|service| !is_own(service)).find_map(|service| {
        connection::faults(facts, pod, service).into_iter().next().or_else(|| diagnose_port(service, line))
    });
    fault.or_else(|| diagnose_missing_service(facts, pod, unknown?))
}

fn hosts(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_ascii_alphanumeric() && !"-.".contains(c))
        .map(|word| word.trim_matches('.'))
        .filter(|word| !word.is_empty())
}

fn unknown_name(line: &str) -> Option<&str> {
    BEFORE_UNKNOWN_NAME.iter().find_map(|marker| hosts(line.split_once(marker)?.1).next())
}

/// The namespace and name of the Service that a host name would stand for.
fn service_name<'a>(pod: &'a Object, host: &'a str) -> Option<(&'a str, &'a str)> {
    match Vec::from_iter(host.split('.'))[..] {
        [name] => Some((pod.namespace(), name)),
        [name, namespace] if namespace == pod.namespace() => Some((namespace, name)),
        [name, namespace, "svc", ..] | [_, name, namespace, "svc", ..] => Some((namespace, name)),
        _ => None,
    }
}

fn find_service<'a>(facts: &'a Facts, pod: &Object, host: &str) -> Option<&'a Object> {
    facts.has_all("Service", pod.namespace());
    match service_name(pod, host) {
        Some((namespace, name)) if namespace == pod.namespace() => facts.find("Service", namespace, name),
        Some((namespace, name)) => facts.look_up("Service", namespace, name).found(),
        None => facts.in_namespace("Service", pod.namespace()).find(|service| service.text("/spec/clusterIP") == host),
    }
}

/// The client uses a port that the Service does not have, often that of its Pods.
fn diagnose_port(service: &Object, line: &str) -> Option<Diagnosis> {
    let address = Some(service.text("/spec/clusterIP")).filter(|address| !matches!(*address, "" | "None"))?;
    let port_after = |host: &str| hosts(line.split_once(&format!("{host}:"))?.1).next()?.parse::<i64>().ok();
    let used = port_after(address).or_else(|| port_after(service.name()))?;
    let ports = Vec::from_iter(service.list("/spec/ports").iter().filter_map(|port| port["port"].as_i64()));
    let diagnosis = Diagnosis::new(Component::Client, "ServicePortNotFound", format!("{service} has no port {used}."));
    let diagnosis = diagnosis.field(service, "spec.ports[*].port", format!("{ports:?}"));
    (!ports.contains(&used))
        .then(|| diagnosis.next(format!("connect to one of its ports, or add {used} to spec.ports of {service}")))
}

fn diagnose_missing_service(facts: &Facts, pod: &Object, host: &str) -> Option<Diagnosis> {
    let (namespace, name) = service_name(pod, host).filter(|_| host != "localhost")?;
    if pod.at("/spec/hostNetwork") == true && pod.text("/spec/dnsPolicy") == "ClusterFirst" {
        let sentence = format!("{pod} uses its node's network and so its node's DNS, which does not know {host}.");
        let diagnosis =
            Diagnosis::new(Component::Client, "HostNetworkDns", sentence).field(pod, "spec.dnsPolicy", "ClusterFirst");
        return Some(diagnosis.next("set spec.dnsPolicy to ClusterFirstWithHostNet"));
    }
    facts.is_missing("Service", namespace, name).then(|| {
        let sentence =
            format!("The name {host} does not resolve, because the namespace {namespace} has no Service {name}.");
        let next = format!("create that Service, or correct the name; one in another namespace is {name}.NAMESPACE");
        Diagnosis::new(Component::Client, "ServiceNotFound", sentence).next(next)
    })
}
