//! `trireme remove` takes another machine out of the cluster, and `trireme leave` this one.

use std::{
    fs,
    net::{Ipv4Addr, SocketAddrV4},
    path::PathBuf,
    time::Duration,
};

use anyhow::{Context as _, bail, ensure};
use serde_json::json;
use trireme_inspect::access::escape;
use trireme_machine::{
    host::systemd,
    process::probe::{self, CHECK_TIMEOUT},
    state::{
        LocalCluster, STATE_DIR, StateDir,
        joined::{self, NodeSettings},
    },
    teardown,
};

use crate::{
    admin::AdminClient,
    membership::{
        forget, registry,
        store::{Store, address_of},
    },
    node_service, terminal,
};

const ROTATE: &str = "Its disk still has the cluster's keys; erase it, or replace them with `trireme rotate-keys`.";

/// The command line of `remove`.
#[derive(clap::Args)]
pub(crate) struct Remove {
    /// The machine's Node. A machine of the control plane can also be named by its IP address.
    name: String,
    /// Revoke a joined node's certificates although its Node is already gone.
    #[arg(long)]
    force: bool,
    /// State directory of this machine of the control plane.
    #[arg(long, value_name = "DIR", default_value = STATE_DIR)]
    state_dir: PathBuf,
}

/// The command line of `leave`.
#[derive(clap::Args)]
pub(crate) struct Leave {
    /// State directory of this machine.
    #[arg(long, value_name = "DIR", default_value = joined::STATE_DIR)]
    state_dir: PathBuf,
}

pub(crate) fn remove(options: &Remove) -> anyhow::Result<()> {
    let no_cluster = || format!("there is no control plane in {}; use --state-dir", options.state_dir.display());
    let state = StateDir::existing(&options.state_dir).with_context(no_cluster)?;
    let cluster = state.cluster()?.with_context(no_cluster)?;
    let name = options.name.as_str();
    let is_own_address = cluster.member.as_ref().is_some_and(|member| member.address.to_string() == name);
    let is_local = is_own_address || cluster.has_node(name);
    ensure!(!is_local, "{name} is this machine; use `trireme leave`, or `trireme down --node`");

    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let api = AdminClient::open(&state)?;
        let registry = if cluster.member.is_some() { registry::read(&api).await? } else { Default::default() };
        let registered = registry.machines().find(|(key, address)| *key == name || address.to_string() == name);
        let mut address = registered.map(|(_, address)| address).or(name.parse().ok());
        if address.is_none() && cluster.member.is_some() {
            // It may have been lost before it registered.
            let members = Store::of_machine(&state, Ipv4Addr::LOCALHOST)?.members().await?;
            address = members.iter().find(|member| member.name == name).and_then(address_of);
        }
        let Some(address) = address else { return remove_node(&api, &cluster, name, options.force).await };
        let was_member = remove_member(&Store::of_machine(&state, Ipv4Addr::LOCALHOST)?, address).await?;
        ensure!(was_member || registered.is_some(), "the control plane has no machine at {address}");
        forget::machine(&api, &cluster, registered.unwrap_or((name, address)), |_| false).await?;
        terminal::line(format_args!("Removed {name} from the control plane. {ROTATE}"))
    })
}

/// Revokes a joined node's certificates, and deletes its Node.
async fn remove_node(api: &AdminClient, cluster: &LocalCluster, name: &str, force: bool) -> anyhow::Result<()> {
    let (path, config_maps) = (format!("/api/v1/nodes/{}", escape(name)), "/api/v1/namespaces/kube-system/configmaps");
    let node = api.get_opt(&path).await?;
    ensure!(
        node.is_some() || force,
        "there is no Node {name}; to revoke the certificates of a deleted one, add --force"
    );
    // On the first host itself, such a Node is left from before a restore.
    let is_first_hosts = cluster.joined().is_some() && node.as_ref().is_some_and(|node| cluster.is_on_bridge(node));
    ensure!(!is_first_hosts, "{name} runs on the first host; use `trireme down --node` there");
    // The API server revokes what was issued before this object was created.
    let record = format!("trireme-removed-{name}");
    api.delete(&format!("{config_maps}/{}", escape(&record))).await?;
    api.create(config_maps, &json!({"metadata": {"name": record}})).await?;
    // Times have a resolution of one second, and the machine may join again at once. It also lets all API servers see the
    // record, before a running kubelet tries to register again.
    tokio::time::sleep(Duration::from_secs(1)).await;
    api.delete(&path).await?;
    terminal::line(format_args!("Removed the node {name}, and revoked its certificates."))
}

pub(crate) fn leave(options: &Leave) -> anyhow::Result<()> {
    let not_joined = || format!("{} holds no machine that can leave; use --state-dir", options.state_dir.display());
    let state = StateDir::existing(&options.state_dir).with_context(not_joined)?;
    let next = format!("Delete {} and any --kubelet-dir, which hold its volumes.", state.root().display());
    if let Some(node) = NodeSettings::read(&state)? {
        stop(&state)?;
        node.discard_derived_certificates(&state);
        let _absent = fs::remove_file(node.node_certificate().file);
        return terminal::line(format_args!(
            "Stopped {0} and deleted its keys. On the control plane, run `trireme remove {0}`. {next}",
            node.name
        ));
    }
    let cluster = state.cluster()?.with_context(not_joined)?;
    let member =
        cluster.member.as_ref().context("this is the control plane's only machine; `trireme down` stops it")?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let other = runtime.block_on(find_other(&state, member.address))?;
    runtime.block_on(async { remove_member(&Store::of_machine(&state, other)?, member.address).await })?;
    // Before its Nodes are deleted, which a kubelet would register again.
    let stopped = stop(&state);
    let api = AdminClient::open(&state)?.at(other);
    runtime.block_on(forget::machine(&api, &cluster, (&member.name, member.address), |_| false))?;
    stopped.and(terminal::line(format_args!("{} has left the cluster. {ROTATE} {next}", member.name)))
}

/// Another machine of the control plane that is ready.
async fn find_other(state: &StateDir, own: Ipv4Addr) -> anyhow::Result<Ipv4Addr> {
    let registered = registry::read(&AdminClient::open(state)?).await.map(|registry| registry.servers);
    let ca = state.pki_dir().join("ca.crt");
    for server in registered.unwrap_or_else(|_| state.processes().known_servers()).values() {
        if server.address != own
            && probe::is_api_server_ready(SocketAddrV4::new(server.address, server.port), &ca, CHECK_TIMEOUT).await
        {
            return Ok(server.address);
        }
    }
    bail!("no other machine of the control plane is ready; `trireme down` stops this one")
}

/// Returns whether the store had a member at this address. It refuses if that would cost the quorum.
async fn remove_member(store: &Store, address: Ipv4Addr) -> anyhow::Result<bool> {
    let members = store.members().await?;
    let Some(member) = members.iter().find(|member| address_of(member) == Some(address)) else { return Ok(false) };
    store.remove(member.id).await.map(|()| true)
}

fn stop(state: &StateDir) -> anyhow::Result<()> {
    if systemd::is_available() {
        node_service::uninstall(state)?;
    }
    teardown::stop(state).map(drop)
}
