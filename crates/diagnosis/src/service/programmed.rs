//! Checks whether the proxies and DNS servers have applied a Service. Trireme's report their progress in Leases; for others
//! there is no finding.

use trireme_machinery::time;

use super::endpoints::slices;
use crate::answer::{Answer, Component};
use crate::facts::Facts;
use crate::leaders::{Lag, followers, lag};
use crate::object::Object;
use crate::{node, pod};

/// The cluster's DNS Service, whichever server is behind it.
const DNS: (&str, &str) = ("kube-system", "kube-dns");

/// Checks that every healthy node has the Service's rules.
pub(super) fn proxies(facts: &Facts, service: &Object) -> Option<Answer> {
    let mut wanted: Vec<&Object> = slices(facts, service).collect();
    wanted.push(service);
    let (lease, name, lag) = followers(facts, "proxy").find_map(|lease| {
        let name = lease.name().strip_prefix("trireme-proxy-")?;
        let is_healthy = facts.find("Node", "", name).is_some_and(|node| node::heartbeat_lost(facts, node).is_none());
        if is_healthy { Some((lease, name, lag(facts, lease, &wanted)?)) } else { None }
    })?;
    let what = format!("the rules of {service} may be missing there, or lead to Pods that are gone");
    Some(late(
        Component::Proxy,
        ["ProxySilent", "ProxyBehind"],
        &format!("service proxy of node {name}"),
        &what,
        lease,
        lag,
    ))
}

/// Checks that the Service's name resolves.
pub(super) fn names(facts: &Facts, service: &Object) -> Option<Answer> {
    let mut servers = followers(facts, "dns").map(|lease| (lease, lag(facts, lease, &[service])));
    if let Some((lease, first)) = servers.next() {
        // One healthy server is enough.
        let lag = first.filter(|_| servers.all(|(_, lag)| lag.is_some()))?;
        let what = format!("the name {}.{}.svc may not resolve", service.name(), service.namespace());
        return Some(late(Component::Dns, ["DnsSilent", "DnsBehind"], "cluster DNS", &what, lease, lag));
    }
    let dns = facts.find("Service", DNS.0, DNS.1).filter(|dns| dns.uid() != service.uid())?;
    let is_server = |pod: &&Object| pod.namespace() == DNS.0 && pod.label("k8s-app") == DNS.1;
    let mut servers = facts.all("Pod").filter(is_server).peekable();
    servers.peek()?;
    if servers.any(pod::is_ready) {
        return None;
    }
    let sentence = format!("{service} is healthy, but its name does not resolve: no Pod of the cluster DNS is ready.");
    let answer = Answer::new(Component::Dns, "NoEndpoints", sentence).field(dns, "spec.selector", "no ready Pod");
    Some(answer.next(format!("kubectl get pods -n {} -l k8s-app={}", DNS.0, DNS.1)))
}

fn late(
    component: Component,
    reasons: [&str; 2],
    component_name: &str,
    what: &str,
    lease: &Object,
    lag: Lag,
) -> Answer {
    let [silent, behind] = reasons;
    match lag {
        Lag::Expired(at) => {
            let sentence = format!("The {component_name} has not renewed its lease{}: {what}.", crate::text::since(at));
            let answer = Answer::new(component, silent, sentence).since(at);
            answer
                .field(lease, "spec.renewTime", at.map(time::format).unwrap_or_default())
                .next(format!("check that the {component_name} is running"))
        }
        Lag::Behind(at) => {
            let sentence =
                format!("The {component_name} has not applied the change made at {}: {what}.", time::format(at));
            let synced = lease.annotation("trireme.dev/synced-revision").to_owned();
            let answer = Answer::new(component, behind, sentence).since(Some(at));
            answer
                .field(lease, "metadata.annotations[trireme.dev/synced-revision]", synced)
                .next(format!("check the log of the {component_name}"))
        }
    }
}
