//! `--registry`: a registry in a Pod on the host network, which listens only on the loopback interface.
//!
//! It has no authentication, so it has no Service either. `trireme relay` forwards its port into the other nodes'
//! network namespaces, and containerd accepts plain HTTP from `localhost`.

use std::net::{Ipv4Addr, TcpListener};

use anyhow::{Context as _, ensure};
use trireme_inspect::manifests;
use trireme_lifecycle::{Progress, admin::AdminClient};
use trireme_machine::state::{LocalCluster, StateDir};

use crate::up::apply::{self, Owner};

const DEFAULT_CLASS: &str = "storageclass.kubernetes.io/is-default-class";
const MANIFEST: &str = include_str!("registry.yaml");
const HOSTING: &str = "/api/v1/namespaces/kube-public/configmaps/local-registry-hosting";
pub(super) const DEPLOYMENT: &str = "/apis/apps/v1/namespaces/trireme-registry/deployments/registry";

/// Checks that the registry can listen on the host. Call it before the new specification is stored.
pub(super) fn check(port: u16, state: &StateDir, cluster: &LocalCluster) -> anyhow::Result<()> {
    ensure!(
        cluster.nodes.get(&1) == Some(&true),
        "--registry needs node-1 on the host network, which only one cluster of a host can use"
    );
    let may_be_running =
        state.spec()?.is_some_and(|stored| stored.registry == Some(port)) && !state.processes().running()?.is_empty();
    if !may_be_running {
        let unavailable = || format!("port {port} is not available; choose another with --registry=PORT");
        TcpListener::bind((Ipv4Addr::LOCALHOST, port)).with_context(unavailable)?;
    }
    Ok(())
}

pub(super) async fn install(
    api: &AdminClient,
    port: u16,
    has_own_class: bool,
    cluster: &LocalCluster,
    progress: &Progress,
) -> anyhow::Result<()> {
    let manifest = MANIFEST.replace("$PORT", &port.to_string()).replace("$NODE", &cluster.node_name(1));
    let classes = api.get("/apis/storage.k8s.io/v1/storageclasses").await?;
    let is_default = |class: &serde_json::Value| class["metadata"]["annotations"][DEFAULT_CLASS] == "true";
    ensure!(
        has_own_class || classes["items"].as_array().into_iter().flatten().any(is_default),
        "the registry's volume needs a default StorageClass"
    );
    apply::all(api, &manifests::parse("registry.yaml", manifest.as_bytes())?, Owner::Up).await?;
    let nodes = api.get("/api/v1/nodes").await?;
    let names = nodes["items"].as_array().into_iter().flatten().filter_map(|node| node["metadata"]["name"].as_str());
    let remote = Vec::from_iter(names.filter(|name| cluster.nodes.keys().all(|n| cluster.node_name(*n) != *name)));
    if !remote.is_empty() {
        progress.line(&format!("warning: other machines cannot pull from localhost:{port}: {}", remote.join(", ")));
    }
    Ok(())
}

/// Checks that the host reaches it. After a restart, the Deployment's status is out of date for a moment.
pub(super) async fn check_listening(port: u16) -> anyhow::Result<()> {
    let connected = tokio::net::TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await;
    connected.map(drop).with_context(|| format!("localhost:{port}"))
}

/// Stops the registry of an earlier run, and keeps its images. The ConfigMap of another registry is left alone.
pub(super) async fn stop(api: &AdminClient, progress: &Progress) -> anyhow::Result<()> {
    let hosting = api.get_opt(HOSTING).await?.unwrap_or_default();
    if hosting["metadata"]["labels"]["trireme.dev/add-on"] == "registry" {
        api.delete(HOSTING).await?;
    }
    if api.get_opt(DEPLOYMENT).await?.as_ref().is_some_and(apply::was_applied) {
        api.delete(DEPLOYMENT).await?;
        progress.line(
            "warning: stopping the registry, since --registry was omitted; \
             its images stay until you run `kubectl delete namespace trireme-registry`",
        );
    }
    Ok(())
}
