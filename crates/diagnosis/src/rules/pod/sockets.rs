//! The sockets on which a Pod really listens.

use std::{
    borrow::Cow,
    net::{IpAddr, SocketAddr},
};

use serde_json::{Value, json};
use trireme_machinery::tree::items;

use crate::model::{Facts, Finding, Need, Object};

/// Whether other Pods can connect to a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Listener {
    Reachable,
    LoopbackOnly,
    /// The connection uses IPv6.
    Ipv4Only,
    Absent,
}

pub(crate) struct Sockets<'a> {
    pod: &'a Object,
    sockets: Cow<'a, [Value]>,
    /// Whether connections use IPv6. By default they use the family of the Pod's first address, as probes do.
    pub(crate) is_over_ipv6: bool,
}

impl<'a> Sockets<'a> {
    /// `None` if they say nothing about the Pod: they are its node's, a sandbox hides them, or it may redirect its ports.
    pub(crate) fn of(facts: &'a Facts, pod: &'a Object) -> Option<Self> {
        let may_redirect = |container: &Value| {
            let context = &container["securityContext"];
            context["privileged"] == true || items(&context["capabilities"]["add"]).any(|name| name == "NET_ADMIN")
        };
        if pod.at("/spec/hostNetwork") == true
            || pod.at("/spec/runtimeClassName").is_string()
            || pod.containers().any(may_redirect)
        {
            return None;
        }
        let [node, namespace, name] = [pod.text("/spec/nodeName"), pod.namespace(), pod.name()].map(str::to_owned);
        let sockets = facts.evidence(Need::Sockets { node, namespace, pod: name })?.list("").into();
        Some(Self { pod, sockets, is_over_ipv6: pod.text("/status/podIP").contains(':') })
    }

    /// The sockets that the kubelet saw when it last stopped a container for a failed probe.
    pub(crate) fn at_probe_failure(facts: &'a Facts, pod: &'a Object) -> Option<Self> {
        let (_, list) = facts.latest_event(pod, &["Listening"])?.note().split_once(" listened on ")?;
        let parse = |socket: &str| {
            let (address, protocol) = socket.split_once('/')?;
            let address: SocketAddr = address.parse().ok()?;
            Some(json!({"address": address.ip(), "port": address.port(), "protocol": protocol}))
        };
        let sockets = list.split(", ").filter_map(parse).collect();
        Some(Self { pod, sockets, is_over_ipv6: pod.text("/status/podIP").contains(':') })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.sockets.is_empty()
    }

    pub(crate) fn listener(&self, protocol: &str, port: i64) -> Listener {
        let matching = self.sockets.iter().filter(|socket| socket["protocol"] == protocol && socket["port"] == port);
        let addresses = matching.filter_map(|socket| socket["address"].as_str()?.parse().ok());
        let (loopback, others): (Vec<IpAddr>, Vec<IpAddr>) =
            addresses.map(|address: IpAddr| address.to_canonical()).partition(IpAddr::is_loopback);
        match others.is_empty() {
            true if loopback.is_empty() => Listener::Absent,
            true => Listener::LoopbackOnly,
            false if self.is_over_ipv6 && others.iter().all(IpAddr::is_ipv4) => Listener::Ipv4Only,
            false => Listener::Reachable,
        }
    }

    /// Those that other Pods can reach, each with `port` and `protocol`.
    pub(crate) fn ports(&self) -> Vec<Value> {
        let is_reachable = |socket: &&Value| {
            let found = socket["protocol"].as_str().zip(socket["port"].as_i64());
            found.is_some_and(|(protocol, port)| self.listener(protocol, port) == Listener::Reachable)
        };
        self.sockets.iter().filter(is_reachable).cloned().collect()
    }

    /// As in `0.0.0.0:8080/TCP, 127.0.0.1:9090/TCP`.
    pub(crate) fn describe(&self) -> String {
        let describe = |socket: &Value| {
            let address =
                SocketAddr::new(socket["address"].as_str()?.parse().ok()?, socket["port"].as_u64()?.try_into().ok()?);
            Some(format!("{address}/{}", socket["protocol"].as_str()?))
        };
        let described = Vec::from_iter(self.sockets.iter().filter_map(describe).take(8));
        if described.is_empty() { "no port".to_owned() } else { described.join(", ") }
    }

    /// Adds the sockets to the finding of a port that cannot be reached. `field` is what names the port.
    pub(crate) fn explain(&self, finding: Finding, protocol: &str, port: i64, field: &str) -> Finding {
        let other_protocol = if protocol == "TCP" { "UDP" } else { "TCP" };
        let (cause, remedy) = match self.listener(protocol, port) {
            Listener::Reachable => return finding,
            Listener::LoopbackOnly => (
                format!(
                    "It listens on port {port} of its loopback address only, which nothing outside the Pod reaches."
                ),
                format!("make the application listen on {}", if self.is_over_ipv6 { "::" } else { "0.0.0.0" }),
            ),
            Listener::Ipv4Only => (
                format!("It listens on port {port} for IPv4 only, so connections over IPv6 are refused."),
                "make the application listen on ::, which covers both families".to_owned(),
            ),
            Listener::Absent if self.sockets.is_empty() => (
                "It listens on no port.".to_owned(),
                format!("check that the application opens port {port}/{protocol}"),
            ),
            Listener::Absent if self.listener(other_protocol, port) == Listener::Reachable => (
                format!("It listens on {}, but not on {port}/{protocol}.", self.describe()),
                format!("set the protocol that goes with {field} to {other_protocol}"),
            ),
            Listener::Absent => (
                format!("It listens on {}, but not on {port}/{protocol}.", self.describe()),
                format!("set {field} to a port and protocol on which the application listens"),
            ),
        };
        let finding = finding.quoting(format!("{port}/{protocol} {}", self.describe()));
        let finding = if self.is_empty() { finding } else { finding.suspecting(&["ports"]) };
        finding.because(&cause).field(self.pod, "listens on", self.describe()).first(remedy)
    }
}

/// The number of a port that is given by number or by name.
pub(crate) fn resolve_port(pod: &Object, port: &Value) -> Option<i64> {
    let named =
        || pod.containers().flat_map(|container| items(&container["ports"])).find(|declared| declared["name"] == *port);
    port.as_i64().or_else(|| named()?["containerPort"].as_i64())
}
