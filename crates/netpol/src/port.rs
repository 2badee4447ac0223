//! The ports that a rule allows.

use std::fmt;

use serde_json::Value;
use trireme_machinery::tree;

/// A transport protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs, reason = "the names are self-explanatory")]
pub enum Protocol {
    Tcp,
    Udp,
    Sctp,
}

impl Protocol {
    /// The `protocol` field of any kind of port, which defaults to TCP.
    #[must_use]
    pub fn from_port(port: &Value) -> Option<Self> {
        match tree::text(port, &["protocol"]) {
            "" | "TCP" => Some(Self::Tcp),
            "UDP" => Some(Self::Udp),
            "SCTP" => Some(Self::Sctp),
            _ => None,
        }
    }
}

impl fmt::Display for Protocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Tcp => "TCP",
            Self::Udp => "UDP",
            Self::Sctp => "SCTP",
        })
    }
}

/// An inclusive range of ports of one protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs, reason = "the names are self-explanatory")]
pub struct PortRange {
    pub protocol: Protocol,
    pub first: u16,
    pub last: u16,
}

impl PortRange {
    /// The range of one port.
    #[must_use]
    pub fn single(protocol: Protocol, number: u16) -> Self {
        Self { protocol, first: number, last: number }
    }

    /// Whether all ports of `other` are in this range.
    #[must_use]
    pub fn contains(self, other: Self) -> bool {
        self.protocol == other.protocol && self.first <= other.first && other.last <= self.last
    }
}

/// One entry of a rule's `ports`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Port {
    /// One port, a range up to `endPort`, or all ports of a protocol.
    Numbered(PortRange),
    /// A container port of the destination Pod, whose number can differ from Pod to Pod.
    Named(Protocol, String),
}

impl Port {
    pub(crate) fn parse(port: &Value) -> Option<Self> {
        let protocol = Protocol::from_port(port)?;
        let (first, last) = match (&port["port"], &port["endPort"]) {
            (Value::String(name), _) => return Some(Self::Named(protocol, name.clone())),
            (Value::Null, _) => (0, u16::MAX),
            (single, Value::Null) => (number(single)?, number(single)?),
            (first, last) => (number(first)?, number(last)?),
        };
        (first <= last).then_some(Self::Numbered(PortRange { protocol, first, last }))
    }
}

pub(crate) fn number(value: &Value) -> Option<u16> {
    u16::try_from(value.as_u64()?).ok()
}
