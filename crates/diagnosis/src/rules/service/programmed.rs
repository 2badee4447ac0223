//! Checks whether the service proxies and DNS servers have applied a Service. Only Trireme's implementations report
//! their progress in Leases, so others yield no finding.

use trireme_machinery::time;

use super::endpoints::slices;
use crate::model::{Component, Facts, Finding, Object, Reason};
use crate::rules::leaders::{Lag, lag, sync_leases};
use crate::rules::node;

/// The cluster's DNS Service, whichever server is behind it.
const DNS_SERVICE: (&str, &str) = ("kube-system", "kube-dns");

/// Checks that every healthy node has the Service's rules.
pub(super) fn diagnose_proxies(facts: &Facts, service: &Object) -> Option<Finding> {
    let mut objects: Vec<&Object> = slices(facts, service).collect();
    objects.push(service);
    let (lease, name, lag) = sync_leases(facts, "proxy").find_map(|lease| {
        let name = lease.name().strip_prefix("trireme-proxy-")?;
        let is_healthy =
            facts.find("Node", "", name).is_some_and(|node| node::diagnose_lost_heartbeat(facts, node).is_none());
        if is_healthy { Some((lease, name, lag(facts, lease, &objects)?)) } else { None }
    })?;
    let impact = format!("the rules of {service} may be missing there, or route to deleted Pods");
    Some(diagnose_lag(
        Component::Proxy,
        ["ProxySilent", "ProxyBehind"],
        &format!("service proxy of node {name}"),
        &impact,
        lease,
        lag,
    ))
}

/// Checks that the Service's name resolves.
pub(super) fn diagnose_dns(facts: &Facts, service: &Object) -> Option<Finding> {
    let mut servers = sync_leases(facts, "dns").map(|lease| (lease, lag(facts, lease, &[service])));
    if let Some((lease, first)) = servers.next() {
        // One healthy server is enough.
        let lag = first.filter(|_| servers.all(|(_, lag)| lag.is_some()))?;
        let impact = format!("the name {}.{}.svc may not resolve", service.name(), service.namespace());
        return Some(diagnose_lag(Component::Dns, ["DnsSilent", "DnsBehind"], "cluster DNS", &impact, lease, lag));
    }
    let dns = facts.find("Service", DNS_SERVICE.0, DNS_SERVICE.1).filter(|dns| dns.uid() != service.uid())?;
    let mut servers = facts.with_label("Pod", DNS_SERVICE.0, ("k8s-app", DNS_SERVICE.1)).peekable();
    servers.peek()?;
    if servers.any(Object::is_ready) {
        return None;
    }
    let sentence = format!("{service} is healthy, but its name does not resolve: no Pod of the cluster DNS is ready.");
    let finding =
        Finding::new(Component::Dns, Reason::NoEndpoints, sentence).field(dns, "spec.selector", "no ready Pod");
    Some(finding.next(format!("kubectl get pods -n {} -l k8s-app={}", DNS_SERVICE.0, DNS_SERVICE.1)))
}

fn diagnose_lag(
    component: Component,
    reasons: [&str; 2],
    component_name: &str,
    impact: &str,
    lease: &Object,
    lag: Lag,
) -> Finding {
    let [expired_reason, behind_reason] = reasons;
    match lag {
        Lag::Expired(at) => {
            let sentence = format!(
                "The {component_name} has not renewed its lease{}: {impact}.",
                crate::model::text::since_suffix(at)
            );
            let finding = Finding::new(component, expired_reason, sentence).since(at);
            finding
                .field(lease, "spec.renewTime", at.map(time::format).unwrap_or_default())
                .next(format!("check that the {component_name} is running; if another has replaced it, delete {lease}"))
        }
        Lag::Behind(at) => {
            let sentence =
                format!("The {component_name} has not applied the change made at {}: {impact}.", time::format(at));
            let synced = lease.annotation("trireme.dev/synced-revision").to_owned();
            let finding = Finding::new(component, behind_reason, sentence).since(Some(at));
            finding
                .field(lease, "metadata.annotations[trireme.dev/synced-revision]", synced)
                .next(format!("check the log of the {component_name}"))
        }
    }
}
