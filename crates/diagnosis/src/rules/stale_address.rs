//! Finds a Pod that resolved a Service's name once, and still uses an address that has gone since.

use std::net::IpAddr;

use crate::model::log::Log;
use crate::model::{Component, Facts, Finding, Object, Reason, addresses, graph, uses};
use crate::rules::configuration::restart_command;

pub(super) fn diagnose(facts: &Facts, client: &Object, service: &Object, port: u16) -> Option<Finding> {
    // The name of a headless Service resolves to its Pods.
    let (holders, field) = match service.text("/spec/clusterIP") {
        "None" => (graph::selected_pods(facts, service), "/status/podIP"),
        _ => (vec![service], "/spec/clusterIP"),
    };
    let holder = holders.into_iter().find(|holder| holder.creation_timestamp() > client.creation_timestamp())?;
    let current = holder.text(field);
    let is_gone = |address: &String| {
        is_same_network(address, current) && facts.service_at(address).or_else(|| facts.pod_at(address)).is_none()
    };
    let stale = failing_addresses(facts, client, port).into_iter().find(is_gone)?;
    let sentence = format!(
        "{client} still connects to {stale}, which no Pod or Service has. The name of {service} now resolves to {current}, so the application has probably kept an earlier response."
    );
    let finding = Finding::new(Component::Client, Reason::StaleAddress, sentence).since(holder.creation_timestamp());
    let finding = finding.field(client, "connections", format!("{stale}:{port} does not respond"));
    Some(finding.next(restart_command(facts, client)).next("make the application resolve the name regularly"))
}

/// The addresses that the Pod waits for, or that its current errors name.
fn failing_addresses(facts: &Facts, pod: &Object, port: u16) -> Vec<String> {
    let waiting = uses::connections(facts, pod).into_iter().filter(|it| it.port == port && it.state == "connecting");
    let logs = Log::of_running_containers(facts, pod);
    let errors = logs.iter().filter(|log| log.open_error().is_some()).flat_map(Log::errors);
    let logged = errors.flat_map(|line| addresses::find("", line)).filter(|address| address.port == Some(port));
    waiting.map(|connection| connection.address).chain(logged.map(|address| address.host)).collect()
}

/// The cluster's ranges are not known, so this assumes their usual sizes.
fn is_same_network(a: &str, b: &str) -> bool {
    match (a.parse(), b.parse()) {
        (Ok(IpAddr::V4(a)), Ok(IpAddr::V4(b))) => a.octets()[..2] == b.octets()[..2],
        (Ok(IpAddr::V6(a)), Ok(IpAddr::V6(b))) => a.segments()[..3] == b.segments()[..3],
        _ => false,
    }
}
