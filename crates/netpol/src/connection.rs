//! Decides whether policies allow a connection between two Pods.

use std::net::IpAddr;

use crate::pod::{Namespaces, Pod};
use crate::policy::{Direction, Policy, Rule};
use crate::port::PortRange;

/// A connection that one Pod opens to another.
#[derive(Clone, Copy, Debug)]
pub struct Connection<'a> {
    /// The client.
    pub from: &'a Pod,
    /// The server.
    pub to: &'a Pod,
    /// The server's port, after a Service has translated it.
    pub port: PortRange,
}

impl Connection<'_> {
    /// The policies that block a connection between these addresses of the client and the server, at the client (egress)
    /// or at the server (ingress); empty if it is allowed.
    ///
    /// Policies are additive: either one of those that isolate the Pod allows the connection, or all of them block it.
    #[must_use]
    pub fn blocked_by<'p>(
        &self,
        [from, to]: [Option<IpAddr>; 2],
        direction: Direction,
        policies: &'p [Policy],
        namespaces: &Namespaces,
    ) -> Vec<&'p Policy> {
        let (subject, peer, address) = match direction {
            Direction::Ingress => (self.to, self.from, from),
            Direction::Egress => (self.from, self.to, to),
        };
        let isolating: Vec<&Policy> = policies.iter().filter(|policy| policy.isolates(subject, direction)).collect();
        let allows = |rule: &Rule| rule.allows_peer(peer, address, namespaces) && rule.allows_port(self.to, self.port);
        let is_allowed = isolating.iter().filter_map(|policy| policy.rules(direction)).flatten().any(allows);
        // A Pod cannot be isolated from itself.
        if is_allowed || subject == peer { Vec::new() } else { isolating }
    }
}

/// The expected results follow the field documentation of `networking.k8s.io/v1`.
#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::Protocol::{Sctp, Tcp, Udp};
    use crate::pod::labels;

    fn pod(namespace: &str, app: &str, address: &str) -> Pod {
        let ports = json!([{"name": "http", "containerPort": 8080}]);
        let pod = json!({
            "metadata": {"namespace": namespace, "name": app, "labels": {"app": app}},
            "spec": {"containers": [{"ports": ports}]},
            "status": {"podIPs": [{"ip": "fd00::1"}, {"ip": address}]},
        });
        Pod::parse(&pod).unwrap()
    }

    fn policy(spec: &Value) -> Policy {
        Policy::parse(&json!({"metadata": {"namespace": "x", "name": "p"}, "spec": spec}))
    }

    /// Which of `x/a`, `y/a` and `y/b` may connect to `x/server`.
    fn allowed_clients(specs: &[Value], port: PortRange) -> Vec<String> {
        let team = |name: &str| (name.to_owned(), labels(&json!({"metadata": {"labels": {"team": name}}})));
        let namespaces = Namespaces::from([team("x"), team("y")]);
        let policies: Vec<Policy> = specs.iter().map(policy).collect();
        let to = &pod("x", "server", "10.0.0.9");
        let is_allowed = |from: &&Pod| {
            let addresses = [*from, to].map(|pod| pod.addresses.iter().copied().find(IpAddr::is_ipv4));
            let blocked_by =
                |direction| Connection { from, to, port }.blocked_by(addresses, direction, &policies, &namespaces);
            blocked_by(Direction::Ingress).is_empty() && blocked_by(Direction::Egress).is_empty()
        };
        let candidates = [pod("x", "a", "10.0.0.1"), pod("y", "a", "10.0.1.1"), pod("y", "b", "10.0.1.2")];
        candidates.iter().filter(is_allowed).map(|pod| format!("{}/{}", pod.namespace, pod.name)).collect()
    }

    #[test]
    fn matches_peers() {
        let from = |peers: Value| allowed_clients(&[json!({"ingress": [{"from": peers}]})], PortRange::single(Tcp, 80));
        let (app, team) = (json!({"matchLabels": {"app": "a"}}), json!({"matchLabels": {"team": "y"}}));
        assert_eq!(from(json!([])), ["x/a", "y/a", "y/b"]);
        assert_eq!(from(json!([{"podSelector": app}])), ["x/a"]);
        assert_eq!(from(json!([{"namespaceSelector": team}])), ["y/a", "y/b"]);
        assert_eq!(from(json!([{"namespaceSelector": team, "podSelector": app}])), ["y/a"]);
        assert_eq!(from(json!([{"namespaceSelector": team}, {"podSelector": app}])), ["x/a", "y/a", "y/b"]);
        assert_eq!(from(json!([{"ipBlock": {"cidr": "10.0.1.0/24", "except": ["10.0.1.1/32"]}}])), ["y/b"]);
        assert!(from(json!([{"ipBlock": {"cidr": "::/0"}}])).is_empty());
    }

    #[test]
    fn a_block_matches_only_its_family() {
        let (from, to) = (&pod("x", "a", "10.0.0.1"), &pod("x", "b", "10.0.0.2"));
        let policies = [policy(&json!({"ingress": [{"from": [{"ipBlock": {"cidr": "fd00::/64"}}]}]}))];
        let is_allowed = |address: &str| {
            let (connection, addresses) =
                (Connection { from, to, port: PortRange::single(Tcp, 80) }, [address.parse().ok(), None]);
            connection.blocked_by(addresses, Direction::Ingress, &policies, &Namespaces::new()).is_empty()
        };
        assert_eq!(["fd00::1", "fd01::1", "10.0.0.1"].map(is_allowed), [true, false, false]);
    }

    #[test]
    fn matches_ports() {
        for (port, protocol, number, expected) in [
            (json!({"port": 80}), Tcp, 80, true),
            (json!({"port": 80}), Udp, 80, false),
            (json!({"port": 80, "protocol": "SCTP"}), Tcp, 80, false),
            (json!({"port": 80, "protocol": "SCTP"}), Sctp, 80, true),
            (json!({"protocol": "UDP"}), Udp, 53, true),
            (json!({"port": 80, "endPort": 90}), Tcp, 90, true),
            (json!({"port": 80, "endPort": 90}), Tcp, 91, false),
            (json!({"port": "http"}), Tcp, 8080, true),
            (json!({"port": "http", "protocol": "UDP"}), Udp, 8080, false),
            (json!({"port": "unknown"}), Tcp, 8080, false),
        ] {
            let allowed =
                allowed_clients(&[json!({"ingress": [{"ports": [port]}]})], PortRange::single(protocol, number));
            assert_eq!(!allowed.is_empty(), expected, "{port} for {protocol} {number}");
        }
    }

    #[test]
    fn policy_types_decide_the_direction_and_policies_are_additive() {
        let allowed = |specs: &[Value]| allowed_clients(specs, PortRange::single(Tcp, 80));
        assert!(allowed(&[json!({})]).is_empty());
        assert_eq!(allowed(&[json!({}), json!({"ingress": [{}]})]).len(), 3);
        assert!(allowed(&[json!({}), json!({"policyTypes": ["Egress"], "ingress": [{}]})]).is_empty());
        assert_eq!(allowed(&[json!({"policyTypes": ["Egress"]})]), ["y/a", "y/b"]);
        assert_eq!(allowed(&[json!({"podSelector": {"matchLabels": {"app": "other"}}})]).len(), 3);
    }

    #[test]
    fn ignores_host_network_and_finished_pods() {
        assert_eq!(Pod::parse(&json!({"spec": {"hostNetwork": true}})), None);
        assert_eq!(Pod::parse(&json!({"status": {"phase": "Succeeded", "podIP": "10.0.0.1"}})), None);
    }
}
