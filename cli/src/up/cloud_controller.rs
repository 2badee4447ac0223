//! The cloud-controller's process. Its load balancers use the upper half of the bridge's network, so clusters that run
//! side by side never share an address, and the routes disappear with the bridge.

use std::{collections::BTreeMap, net::Ipv4Addr};

use trireme_pki::Identity;

use super::{database, node::Node, services::Plan};
use crate::process::{Process, ReadinessCheck};

/// The name of the process and of its port.
pub(super) const NAME: &str = "cloud-controller";

/// The bridge network whose pool holds most of these load balancer addresses.
pub(crate) fn network_of(addresses: impl Iterator<Item = Ipv4Addr>) -> Option<[u8; 3]> {
    let mut counts = BTreeMap::new();
    for address in addresses {
        if let [10, b @ 200..=207, c, 129..=254] = address.octets() {
            *counts.entry([10, b, c]).or_insert(0_usize) += 1;
        }
    }
    counts.into_iter().max_by_key(|(_, count)| *count).map(|(network, _)| network)
}

impl Plan<'_> {
    /// Also registers the nodes as instances.
    pub(crate) fn cloud_controller(&self) -> anyhow::Result<Process> {
        for n in self.cluster.nodes.keys() {
            Node::new(self, *n).register()?;
        }
        let health = self.ports.get(NAME)?;
        let [a, b, c] = self.cluster.network;
        let mut arguments = self.client_flags(&Identity::cloud_controller(), Ipv4Addr::LOCALHOST)?;
        arguments.extend(database::flags(self.state, NAME)?);
        arguments.extend([
            "--cloud-provider=local".to_owned(),
            format!("--instances-dir={}", self.state.inventory_dir().display()),
            format!("--load-balancer-pool={a}.{b}.{c}.128/25"),
            format!("--health-bind-address=127.0.0.1:{health}"),
        ]);
        Ok(self.process(NAME, NAME, arguments, ReadinessCheck::Http(Ipv4Addr::LOCALHOST, health)))
    }
}
