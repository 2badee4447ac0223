//! A cluster that is set up for upstream's tests.

use std::path::Path;

use super::{
    Outcome, Test,
    kit::Kit,
    need_nodes,
    nodes::{self, Nodes, RegistryGuard},
    stock_network,
    suite::Suite,
};
use crate::{cluster::Cluster, tools::CONTAINERD};

/// A cluster and, if it has nodes, the registry that they pull from. Both stop on drop.
pub(crate) struct Testbed {
    registry: Option<RegistryGuard>,
    cluster: Cluster,
}

impl Testbed {
    /// Starts a cluster, with nodes if one of the tests needs them.
    pub(crate) fn start(tests: &[&Test], proxy_mode: Option<&str>, ip_family: Option<&str>) -> anyhow::Result<Self> {
        let flags = [("proxy-mode", proxy_mode), ("ip-family", ip_family)];
        Self::up(need_nodes(tests), flags.into_iter().filter_map(|(flag, value)| Some(format!("--{flag}={}", value?))))
    }

    /// Starts a cluster whose nodes have the components of [`stock_network`].
    pub(crate) fn with_stock_network() -> anyhow::Result<Self> {
        let testbed = Self::up(true, Some(stock_network::ARGUMENT.to_owned()))?;
        stock_network::install(&testbed.cluster).map(|()| testbed)
    }

    fn up(has_nodes: bool, extra: impl IntoIterator<Item = String>) -> anyhow::Result<Self> {
        let kit = Kit::in_cache();
        let nodes = has_nodes.then(|| Nodes::prepare(&kit)).transpose()?;
        let mut arguments = nodes.as_ref().map_or_else(|| vec!["--nodes=0".to_owned()], Nodes::arguments);
        arguments.extend(extra);
        // The host's containerd may be too old for some tests, such as those of image volumes.
        let cluster = Cluster::up_with(&CONTAINERD, arguments)?;
        Ok(Self { registry: nodes.map(|nodes| nodes.serve_images(&cluster)).transpose()?, cluster })
    }

    /// Runs tests; see [`Suite::run`].
    pub(crate) fn run(&self, output: &Path, tests: &[&Test], processes: u8) -> anyhow::Result<Vec<(String, Outcome)>> {
        let nodes = if self.registry.is_some() { nodes::COUNT } else { 0 };
        Suite { kit: &Kit::in_cache(), kubeconfig: self.cluster.kubeconfig(), nodes }.run(output, tests, processes)
    }
}
