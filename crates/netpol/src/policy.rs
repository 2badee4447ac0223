//! A parsed NetworkPolicy.

use std::fmt;
use std::net::IpAddr;

use ipnet::IpNet;
use serde_json::Value;
use trireme_machinery::labels::Selector;
use trireme_machinery::tree;

use crate::addresses::AddressSet;
use crate::pod::{Namespaces, Pod};
use crate::port::{Port, PortRange};

/// The direction of a connection, seen from the Pod that a policy selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Direction {
    /// The Pod accepts the connection.
    Ingress,
    /// The Pod opens the connection.
    Egress,
}

/// A NetworkPolicy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Policy {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    selector: Selector,
    ingress: Option<Vec<Rule>>,
    egress: Option<Vec<Rule>>,
}

/// Allows connections with any of its peers on any of its ports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    /// `None` allows every peer.
    pub peers: Option<Vec<Peer>>,
    /// `None` allows every port and protocol.
    pub ports: Option<Vec<Port>>,
}

/// One entry of a rule's `from` or `to`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Peer {
    /// A `podSelector` alone, which applies to the policy's namespace.
    InNamespace(String, Selector),
    /// A `namespaceSelector`, with or without a `podSelector`.
    AcrossNamespaces {
        /// Selects the namespaces.
        namespaces: Selector,
        /// Selects the Pods in them.
        pods: Selector,
    },
    /// The addresses of an `ipBlock`, minus its exceptions.
    Block(AddressSet),
}

impl Policy {
    /// Parses a NetworkPolicy object.
    #[must_use]
    pub fn parse(policy: &Value) -> Self {
        let spec = &policy["spec"];
        let namespace = tree::text(policy, &["metadata", "namespace"]);
        let types = tree::texts(spec, &["policyTypes"]);
        let (isolates_ingress, isolates_egress) = if types.is_empty() {
            // The API server's default.
            (true, !tree::list(spec, &["egress"]).is_empty())
        } else {
            (types.iter().any(|name| name == "Ingress"), types.iter().any(|name| name == "Egress"))
        };
        let rules = |field: &str, peers: &str| -> Vec<Rule> {
            tree::list(spec, &[field]).iter().map(|rule| Rule::parse(rule, peers, namespace)).collect()
        };
        Self {
            namespace: namespace.to_owned(),
            name: tree::text(policy, &["metadata", "name"]).to_owned(),
            // Isolating too many Pods is safer than isolating too few.
            selector: selector(&spec["podSelector"]).unwrap_or_else(Selector::everything),
            ingress: isolates_ingress.then(|| rules("ingress", "from")),
            egress: isolates_egress.then(|| rules("egress", "to")),
        }
    }

    /// The rules for one direction; `None` if that is not among the `policyTypes`.
    #[must_use]
    pub fn rules(&self, direction: Direction) -> Option<&[Rule]> {
        match direction {
            Direction::Ingress => self.ingress.as_deref(),
            Direction::Egress => self.egress.as_deref(),
        }
    }

    /// Whether the policy restricts this Pod's connections in this direction.
    #[must_use]
    pub fn isolates(&self, pod: &Pod, direction: Direction) -> bool {
        self.rules(direction).is_some() && pod.namespace == self.namespace && self.selector.matches(&pod.labels)
    }
}

impl Rule {
    /// A list whose entries are all malformed must allow nothing: only an empty list allows all.
    fn parse(rule: &Value, peers_field: &str, namespace: &str) -> Self {
        let list = |field: &str| Some(tree::list(rule, &[field])).filter(|list| !list.is_empty());
        Self {
            peers: list(peers_field).map(|list| list.iter().filter_map(|peer| Peer::parse(peer, namespace)).collect()),
            ports: list("ports").map(|list| list.iter().filter_map(Port::parse).collect()),
        }
    }

    /// Whether `pod` is among the peers when it uses this address.
    #[must_use]
    pub fn allows_peer(&self, pod: &Pod, address: Option<IpAddr>, namespaces: &Namespaces) -> bool {
        let matches = |peer: &Peer| match peer {
            Peer::Block(block) => address.is_some_and(|address| block.contains(address)),
            _ => peer.matches(pod, namespaces),
        };
        self.peers.as_ref().is_none_or(|peers| peers.iter().any(matches))
    }

    /// Whether `port` of the Pod `destination` is among the ports.
    #[must_use]
    pub fn allows_port(&self, destination: &Pod, port: PortRange) -> bool {
        let covers = |allowed: &Port| destination.resolve(allowed).is_some_and(|range| range.contains(port));
        self.ports.as_ref().is_none_or(|ports| ports.iter().any(covers))
    }
}

impl Peer {
    fn parse(peer: &Value, namespace: &str) -> Option<Self> {
        match (&peer["ipBlock"], &peer["namespaceSelector"], &peer["podSelector"]) {
            (Value::Null, Value::Null, Value::Null) => None,
            (Value::Null, Value::Null, pods) => Some(Self::InNamespace(namespace.to_owned(), selector(pods)?)),
            (Value::Null, namespaces, pods) => {
                Some(Self::AcrossNamespaces { namespaces: selector(namespaces)?, pods: selector(pods)? })
            }
            (block, ..) => {
                let cidr = parse_cidr(tree::text(block, &["cidr"]))?;
                let exceptions = tree::texts(block, &["except"]);
                let exceptions: Vec<IpNet> = exceptions.iter().map(|cidr| parse_cidr(cidr)).collect::<Option<_>>()?;
                Some(Self::Block(AddressSet::ip_block(cidr, &exceptions)))
            }
        }
    }

    /// Whether `pod` matches this peer, with any of its addresses.
    #[must_use]
    pub fn matches(&self, pod: &Pod, namespace_labels: &Namespaces) -> bool {
        match self {
            Self::InNamespace(namespace, pods) => pod.namespace == *namespace && pods.matches(&pod.labels),
            Self::AcrossNamespaces { namespaces, pods } => {
                namespace_labels.get(&pod.namespace).is_some_and(|labels| namespaces.matches(labels))
                    && pods.matches(&pod.labels)
            }
            Self::Block(addresses) => pod.addresses.iter().any(|address| addresses.contains(*address)),
        }
    }
}

fn parse_cidr(text: &str) -> Option<IpNet> {
    let (address, bits) = trireme_machinery::cidr::parse(text)?;
    IpNet::new(address, bits).ok()
}

/// An absent selector matches everything; a malformed one is `None`.
fn selector(value: &Value) -> Option<Selector> {
    if value.is_null() { Some(Selector::everything()) } else { Selector::from_label_selector(value).ok() }
}

impl fmt::Display for Direction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Ingress => "ingress",
            Self::Egress => "egress",
        })
    }
}

impl fmt::Display for Policy {
    /// `namespace/name`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}
