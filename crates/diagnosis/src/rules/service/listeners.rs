//! Checks that a Service's Pods listen on its target ports.

use std::collections::BTreeSet;

use serde_json::Value;
use trireme_machinery::{meta, tree::items};

use super::endpoints::ready_pods;
use crate::model::{Component, Facts, Finding, Object, Reason};
use crate::rules::pod::sockets::{Listener, Sockets, resolve_port};

/// The limit of the Pods whose sockets are read, which is one for each controller.
const MAX_PODS: usize = 10;

/// A port of the Service that one Pod does not serve.
struct Gap {
    finding: Finding,
    port: Option<u64>,
    /// Many Services have a port that is not in use, as for optional metrics.
    is_certain: bool,
}

pub(super) fn diagnose(facts: &Facts, service: &Object) -> Option<Finding> {
    gaps(facts, service).into_iter().find(|gap| gap.is_certain).map(|gap| gap.finding)
}

pub(super) fn diagnose_port(facts: &Facts, service: &Object, port: u16) -> Option<Finding> {
    gaps(facts, service).into_iter().find(|gap| gap.port == Some(port.into())).map(|gap| gap.finding)
}

pub(super) fn warning(facts: &Facts, service: &Object) -> Option<Finding> {
    let uncertain = gaps(facts, service).into_iter().find(|gap| !gap.is_certain).map(|gap| gap.finding);
    uncertain.or_else(|| diagnose_declared(facts, service))
}

fn samples<'a>(facts: &'a Facts, service: &Object) -> Vec<&'a Object> {
    let mut controllers = BTreeSet::new();
    let is_first =
        |pod: &&Object| meta::controller(&pod.0).is_none_or(|owner| controllers.insert(owner.uid.to_owned()));
    ready_pods(facts, service).into_iter().filter(is_first).take(MAX_PODS).collect()
}

/// The protocol and number to which a Service's port leads on a Pod.
fn target<'a>(port: &'a Value, pod: &Object) -> Option<(&'a str, i64)> {
    let number = resolve_port(pod, if port["targetPort"].is_null() { &port["port"] } else { &port["targetPort"] })?;
    Some((port["protocol"].as_str().unwrap_or("TCP"), number)).filter(|(protocol, _)| *protocol != "SCTP")
}

fn gaps(facts: &Facts, service: &Object) -> Vec<Gap> {
    let families = service.list("/spec/ipFamilies");
    let mut pods =
        Vec::from_iter(samples(facts, service).into_iter().filter_map(|pod| Some((pod, Sockets::of(facts, pod)?))));
    pods.iter_mut().for_each(|(_, sockets)| sockets.is_over_ipv6 = families.iter().any(|family| family == "IPv6"));
    let listener = |port, (pod, sockets): &(&Object, Sockets<'_>)| {
        target(port, pod).map(|(protocol, number)| sockets.listener(protocol, number))
    };
    let (ports, mut gaps) = (service.list("/spec/ports"), Vec::new());
    for (port, backend) in ports.iter().flat_map(|port| pods.iter().map(move |backend| (port, backend))) {
        let (pod, sockets) = backend;
        let Some((protocol, number)) =
            target(port, pod).filter(|_| listener(port, backend) != Some(Listener::Reachable))
        else {
            continue;
        };
        let works_elsewhere = pods.iter().any(|other| listener(port, other) == Some(Listener::Reachable));
        let serves_nothing = ports.iter().all(|port| listener(port, backend) != Some(Listener::Reachable));
        let (reason, share) = if works_elsewhere { ("SelectorTooWide", "some") } else { ("NotListening", "all") };
        let sentence = format!("{service} sends {share} connections for its port {} to {pod}.", port["port"]);
        let field = format!("spec.ports[*].targetPort of {service}");
        let finding = Finding::new(Component::Client, reason, sentence).field(service, "spec.ports", port.to_string());
        let mut finding = sockets.explain(finding, protocol, number, &field);
        if works_elsewhere {
            finding = finding
                .without_advice()
                .next(format!("narrow spec.selector of {service}, so that it does not match {pod}"));
        }
        // A headless Service may exist only for its names.
        let is_certain = (works_elsewhere || serves_nothing) && service.text("/spec/clusterIP") != "None";
        // Most clients of a dual-stack Service fall back to the other family.
        let is_certain = is_certain && (families.len() < 2 || listener(port, backend) != Some(Listener::Ipv4Only));
        gaps.push(Gap { finding, port: port["port"].as_u64(), is_certain });
    }
    gaps
}

/// Without their sockets: a Pod declares other ports than the one that another Pod declares and the Service uses.
fn diagnose_declared(facts: &Facts, service: &Object) -> Option<Finding> {
    let pods = samples(facts, service);
    let declared = |pod: &'_ Object| -> Vec<(String, i64)> {
        let ports = pod.containers().flat_map(|container| items(&container["ports"]));
        ports
            .filter_map(|port| {
                Some((port["protocol"].as_str().unwrap_or("TCP").to_owned(), port["containerPort"].as_i64()?))
            })
            .collect()
    };
    let declares = |pod: &Object, port| {
        target(port, pod).is_some_and(|(protocol, number)| declared(pod).contains(&(protocol.to_owned(), number)))
    };
    service.list("/spec/ports").iter().filter(|port| pods.iter().any(|pod| declares(pod, port))).find_map(|port| {
        let is_stranger =
            |pod: &&&Object| target(port, pod).is_some() && !declares(pod, port) && Sockets::of(facts, pod).is_none();
        let pod = pods.iter().find(is_stranger)?;
        let sentence =
            format!("{service} also selects {pod}, which does not declare the target of its port {}.", port["port"]);
        let finding = Finding::new(Component::Client, Reason::SelectorTooWide, sentence).field(
            service,
            "spec.ports",
            port.to_string(),
        );
        Some(finding.next(format!("narrow spec.selector of {service}, so that it does not match {pod}")))
    })
}
