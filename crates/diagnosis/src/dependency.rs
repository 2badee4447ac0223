//! Follows an application's error to what it depends on: a Service, DNS or the API server.

use serde_json::Value;
use trireme_machinery::tree::items;

use crate::diagnosis::{Component, Diagnosis};
use crate::facts::Facts;
use crate::graph::Graph;
use crate::object::Object;
use crate::pod::logs::{Log, mentions};
use crate::{access, connection, references};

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
const UNKNOWN_NAME: [&str; 5] =
    ["no such host", "could not resolve", "name or service not known", "name resolution", "unknown mysql server host"];
const NO_CONNECTION: [&str; 7] =
    ["refused", "timed out", "timeout", "no route to host", "can't connect", "could not connect", "unreachable"];

/// The cause behind `symptom`, if the log of one of the graph's Pods points to it.
pub(crate) fn diagnose(facts: &Facts, graph: &Graph<'_>, symptom: &Diagnosis) -> Option<Diagnosis> {
    let pod = graph.pods.iter().find(|pod| symptom.sentence.contains(&format!("{pod} ")))?;
    let cause = Log::of_failing_container(facts, pod)
        .and_then(|log| follow_log(facts, pod, &log))
        .or_else(|| diagnose_awaited(facts, pod).filter(|_| symptom.reason == "PodInitializing"))?;
    Some(cause.since(symptom.since))
}

/// The errors in the logs of a Pod that seems healthy, each with its cause if that still holds.
pub(crate) fn warnings(facts: &Facts, pod: &Object) -> Vec<Diagnosis> {
    let logs = Log::of_running_containers(facts, pod);
    logs.iter().filter_map(|log| follow_log(facts, pod, log).or_else(|| log.warning(facts))).collect()
}

fn follow_log(facts: &Facts, pod: &Object, log: &Log<'_>) -> Option<Diagnosis> {
    let (line, cause) = log.lines().rev().find_map(|line| Some((line, follow(facts, pod, log, line)?)))?;
    Some(log.add_evidence(cause.because(&format!("Container {} of {pod} reports: {line}", log.name()))))
}

/// An init container often waits, without an error, for a Service that its command names.
fn diagnose_awaited(facts: &Facts, pod: &Object) -> Option<Diagnosis> {
    let words = pod.list("/spec/initContainers").iter().flat_map(|it| items(&it["command"]).chain(items(&it["args"])));
    let services = words.filter_map(Value::as_str).flat_map(hosts).filter_map(|host| find_service(facts, pod, host));
    let mut others = services.filter(|service| !selects(service, pod));
    let fault = others.find_map(|service| connection::faults(facts, pod, service).into_iter().next())?;
    Some(fault.because(&format!("An init container of {pod} names that Service, and has not finished.")))
}

fn selects(service: &Object, pod: &Object) -> bool {
    service.namespace() == pod.namespace()
        && crate::service::selector(service).is_some_and(|selector| selector.matches(&pod.labels()))
}

fn follow(facts: &Facts, pod: &Object, log: &Log<'_>, original: &str) -> Option<Diagnosis> {
    let line = &original.to_lowercase();
    if mentions(line, &["forbidden", "403", "does not allow access"]) {
        let audited = access::diagnose_account(facts, pod.namespace(), pod.text("/spec/serviceAccountName"), Some(pod));
        return audited.or_else(|| access::diagnose_logged(facts, pod, &original.replace("\\\"", "\"")));
    }
    let unknown = unknown_name(line);
    if unknown.is_some() || mentions(line, &UNKNOWN_NAME) {
        let of_pod = || diagnose_pod_name(facts, pod, unknown?);
        if let Some(fault) =
            connection::diagnose_dns(facts, pod, unknown.is_some_and(|host| is_cluster_name(facts, pod, host)))
                .or_else(of_pod)
        {
            return Some(fault);
        }
    } else if !mentions(line, &NO_CONNECTION) {
        return None;
    }
    // A client often leaves the name out of its error.
    let variables = items(&log.container["env"]).filter_map(|variable| variable["value"].as_str());
    // In other lines, a plain word may be a Service's name by chance.
    let addresses = log.lines().flat_map(str::split_whitespace).filter(|word| word.contains(['.', ':']));
    let variables = variables.chain(addresses);
    let named = hosts(line).find_map(|host| find_service(facts, pod, host));
    let has_address = unknown.is_some() || mentions(line, &["127.0.0.1", "localhost", "::1"]);
    let configured = variables.filter(|_| named.is_none() && !has_address).flat_map(hosts);
    let services = named.into_iter().chain(configured.filter_map(|host| find_service(facts, pod, host)));
    let fault = services.filter(|service| !selects(service, pod)).find_map(|service| {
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
    let is_error =
        |marker: &&&str| **marker != "lookup " || mentions(line, &["no such host", "misbehaving", "timeout"]);
    BEFORE_UNKNOWN_NAME.iter().filter(is_error).find_map(|marker| hosts(line.split_once(marker)?.1).next())
}

/// The namespace and name of the Service that a host name would stand for.
fn service_name<'a>(pod: &'a Object, host: &'a str) -> Option<(&'a str, &'a str)> {
    match Vec::from_iter(host.split('.'))[..] {
        [name] => Some((pod.namespace(), name)),
        [name, namespace] => Some((namespace, name)),
        [name, namespace, "svc", ..] | [_, name, namespace, "svc", ..] => Some((namespace, name)),
        _ => None,
    }
}

/// Two labels may also be a public name.
fn is_cluster_name(facts: &Facts, pod: &Object, host: &str) -> bool {
    service_name(pod, host).is_some_and(|(namespace, _)| {
        namespace == pod.namespace()
            || host.contains(".svc")
            || facts.look_up("Namespace", "", namespace).found().is_some()
    })
}

fn find_service<'a>(facts: &'a Facts, pod: &Object, host: &str) -> Option<&'a Object> {
    facts.has_all("Service", pod.namespace());
    match service_name(pod, host) {
        Some((namespace, name)) if namespace == pod.namespace() => facts.find("Service", namespace, name),
        Some((namespace, name)) => facts.look_up("Service", namespace, name).found(),
        None => facts.in_namespace("Service", pod.namespace()).find(|service| {
            service.text("/spec/clusterIP") == host || service.list("/spec/clusterIPs").iter().any(|ip| ip == host)
        }),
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

/// The name of one Pod: `POD.SERVICE`, which may have further labels, or only `POD`.
fn diagnose_pod_name(facts: &Facts, client: &Object, host: &str) -> Option<Diagnosis> {
    let mut labels = host.split('.');
    let pod = facts.look_up("Pod", client.namespace(), labels.next()?).found()?;
    let subdomain = pod.text("/spec/subdomain");
    let service = facts.look_up("Service", pod.namespace(), subdomain).found().filter(|_| !subdomain.is_empty());
    let (cause, remedy) = match service {
        _ if find_service(facts, client, host).is_some_and(|service| service.name() == pod.name()) => return None,
        None => (
            format!("no Service is named like the subdomain of {pod}, {subdomain:?}"),
            "create a headless Service of that name, or use a Service's name".to_owned(),
        ),
        Some(_) if labels.next() != Some(subdomain) => {
            (format!("the name of {pod} includes its Service"), format!("use {}.{subdomain}", pod.name()))
        }
        Some(service) if service.text("/spec/clusterIP") != "None" => {
            (format!("{service} is not headless"), "recreate it with clusterIP: None".to_owned())
        }
        Some(service) if !crate::pod::is_ready(pod) && service.at("/spec/publishNotReadyAddresses") != true => {
            (format!("{pod} is not ready"), format!("set spec.publishNotReadyAddresses of {service} to true"))
        }
        Some(_) => return None,
    };
    Some(
        Diagnosis::new(Component::Client, "NoPodName", format!("The name {host} does not resolve, because {cause}."))
            .next(remedy),
    )
}

fn diagnose_missing_service(facts: &Facts, pod: &Object, host: &str) -> Option<Diagnosis> {
    let (namespace, name) =
        service_name(pod, host).filter(|_| host != "localhost" && is_cluster_name(facts, pod, host))?;
    if facts.look_up("Service", namespace, name).found().is_some() {
        let domain = host.split_once(".svc.").map(|(_, domain)| domain).filter(|domain| *domain != "cluster.local")?;
        let sentence = format!("The name {host} does not resolve, unless the cluster's domain is {domain}.");
        return Some(
            Diagnosis::new(Component::Client, "WrongDomain", sentence).next(format!("use {name}.{namespace}.svc")),
        );
    }
    facts.is_missing("Service", namespace, name).then(|| {
        let sentence =
            format!("The name {host} does not resolve, because the namespace {namespace} has no Service {name}.");
        let others = Vec::from_iter(facts.in_namespace("Service", namespace).map(Object::name).take(8)).join(", ");
        let next = match references::namesake(facts, "Service", name) {
            Some(other) => format!("use {name}.{other}: that Service is in the namespace {other}"),
            None if others.is_empty() => format!("create that Service; one in another namespace is {name}.NAMESPACE"),
            None => format!("create that Service, or use one of {others}"),
        };
        Diagnosis::new(Component::Client, "ServiceNotFound", sentence).next(next)
    })
}
