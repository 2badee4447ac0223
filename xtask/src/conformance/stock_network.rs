//! Upstream's proxy and DNS, and the reference CNI plugins, in place of the built-in components.

use std::fs;

use anyhow::Context as _;

use super::nodes::host_address;
use crate::{
    cluster::Cluster,
    paths,
    run::{command, run},
    tools::{COREDNS, KUBE_PROXY},
};

/// The argument of `trireme up`.
pub(super) const ARGUMENT: &str = "--disable=network,proxy,dns";
const MANIFEST: &str = include_str!("../../../tests/conformance/stock-network.yaml");

pub(super) fn prepare() -> anyhow::Result<()> {
    KUBE_PROXY.ensure()?;
    COREDNS.ensure()
}

/// Applies the manifests, and waits for their Pods.
pub(super) fn install(cluster: &Cluster) -> anyhow::Result<()> {
    let (tools, manifest) = (cluster.directory().join("tools"), cluster.directory().join("stock-network.yaml"));
    fs::create_dir(&tools)?;
    for binary in [KUBE_PROXY.path(), COREDNS.path(), paths::tool("kubectl")] {
        let name = binary.file_name().context("a binary has no name")?;
        fs::copy(&binary, tools.join(name)).with_context(|| binary.display().to_string())?;
    }
    let ports: serde_json::Value = serde_json::from_slice(&fs::read(cluster.state_dir().join("ports.json"))?)?;
    let server =
        format!("https://{}:{}", host_address(&cluster.state_dir().join("instance.json"))?, ports["apiserver"]);
    fs::write(&manifest, MANIFEST.replace("@TOOLS@", &tools.to_string_lossy()).replace("@SERVER@", &server))?;
    let kubectl = || {
        let mut kubectl = command(paths::tool("kubectl"));
        kubectl.arg("--kubeconfig").arg(cluster.kubeconfig()).arg("--namespace=kube-system");
        kubectl
    };
    run(kubectl().args(["apply", "--filename"]).arg(&manifest))?;
    run(kubectl().args(["rollout", "status", "--timeout=5m", "daemonset/kube-proxy", "deployment/coredns"]))
}
