//! Two nodes that can pull the tests' images, with a second runtime handler.

use std::{net::Ipv4Addr, path::Path};

use anyhow::{Context as _, bail};

use super::kit::{Kit, Registry};
use crate::cluster::Cluster;

/// The number of nodes.
pub(crate) const COUNT: u8 = 2;

/// The nodes' configuration, before the cluster starts.
pub(crate) struct Nodes<'a> {
    kit: &'a Kit,
    hosts: tempfile::TempDir,
}

/// Keeps the registry and its configuration alive while the tests run.
pub(crate) struct RegistryGuard {
    _registry: Registry,
    _hosts: tempfile::TempDir,
}

impl<'a> Nodes<'a> {
    pub(crate) fn prepare(kit: &'a Kit) -> anyhow::Result<Self> {
        Ok(Self { kit, hosts: tempfile::tempdir()? })
    }

    /// The arguments of `trireme up`.
    pub(crate) fn arguments(&self) -> Vec<String> {
        vec![
            format!("--nodes={COUNT}"),
            format!("--registry-hosts={}", self.hosts.path().display()),
            "--runtime-handler=test-handler=io.containerd.runc.v2".to_owned(),
        ]
    }

    /// Serves the images to the cluster's nodes. The host's address on their network is known only after startup.
    pub(crate) fn serve_images(self, cluster: &Cluster) -> anyhow::Result<RegistryGuard> {
        let registry = self.kit.start_registry(host_address(&cluster.state_dir().join("instance.json"))?)?;
        registry.configure_mirror("registry.k8s.io", self.hosts.path())?;
        Ok(RegistryGuard { _registry: registry, _hosts: self.hosts })
    }
}

/// The host's address on an instance's node network.
pub(super) fn host_address(instance: &Path) -> anyhow::Result<Ipv4Addr> {
    let text = std::fs::read_to_string(instance).with_context(|| instance.display().to_string())?;
    let instance: serde_json::Value = serde_json::from_str(&text)?;
    let octet = |n: usize| instance["network"][n].as_u64().and_then(|octet| u8::try_from(octet).ok());
    let [Some(a), Some(b), Some(c)] = [0, 1, 2].map(octet) else { bail!("instance.json has no network") };
    Ok(Ipv4Addr::new(a, b, c, 1))
}
