//! Policy routing rules.

use std::io;

use ipnet::IpNet;
use netlink_packet_route::rule::{RuleAction, RuleAttribute, RuleMessage};
use nix::libc::RTM_NEWRULE;

use crate::{
    Netlink, family,
    socket::{CREATE, context},
};

/// Selects the routing table for packets to a network.
#[derive(Debug, Clone)]
pub struct Rule {
    priority: u32,
    destination: IpNet,
    table: u8,
    /// Restricts it to packets of this IP protocol.
    pub ip_protocol: Option<u8>,
    /// Restricts it to packets that arrive on this interface.
    pub input: Option<String>,
}

impl Rule {
    /// Rules apply in ascending order of priority.
    #[must_use]
    pub fn new(priority: u32, destination: IpNet, table: u8) -> Self {
        Self { priority, destination, table, ip_protocol: None, input: None }
    }
}

impl Netlink {
    /// Adds a rule unless it exists.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn add_rule(&mut self, rule: &Rule) -> io::Result<()> {
        let mut message = RuleMessage::default();
        let RuleMessage { header, attributes, .. } = &mut message;
        (header.family, header.dst_len) = (family(rule.destination.addr()), rule.destination.prefix_len());
        (header.action, header.table) = (RuleAction::ToTable, rule.table);
        *attributes = vec![RuleAttribute::Priority(rule.priority), RuleAttribute::Destination(rule.destination.addr())];
        attributes.extend(rule.ip_protocol.map(|protocol| RuleAttribute::IpProtocol(protocol.into())));
        attributes.extend(rule.input.clone().map(RuleAttribute::IifName));
        match self.change(RTM_NEWRULE, CREATE, &message) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
            result => result.map_err(context(format_args!("add a routing rule for {}", rule.destination))),
        }
    }
}
