//! `trireme join`: makes this machine a node of a cluster that runs elsewhere.
//!
//! `trireme token create` prepares the cluster and prints the command. `join` verifies the cluster ([`discovery`]), exchanges the
//! token for a node certificate, stores the settings, and starts the agent, as a systemd service where possible. The
//! token is not stored.

mod discovery;

use std::{
    net::Ipv4Addr,
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::{Context as _, anyhow, bail, ensure};
use http::Uri;
use k8s_openapi::api::core::v1::Node;
use tokio::runtime::Runtime;
use trireme_client::Client;
use trireme_cluster::Replacements;
use trireme_lifecycle::{
    admin::AdminClient,
    membership::{self, registry},
    ready,
    worker::{self, address},
};
use trireme_machine::{
    host::{prerequisites, systemd},
    multicall,
    process::POLL_INTERVAL,
    shell,
    state::{
        StateDir,
        ca_hash::{CaHash, ClusterCa},
        joined::{NodeSettings, STATE_DIR},
        lock,
    },
};

use self::discovery::Cluster;
use super::token::Token;
use crate::{
    ui::terminal,
    up::{self, node_service as service},
};

/// How long the controllers may take to approve and sign the node's certificate.
const SIGNING_TIMEOUT: Duration = Duration::from_secs(60);
const READY_TIMEOUT: Duration = Duration::from_secs(120);

/// The command line.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// Address of the API server.
    #[arg(value_name = "HOST[:PORT]", value_parser = address::parse_server)]
    server: Uri,
    /// Token from `trireme token create`.
    // Parsed later, because clap would print a value that it rejects.
    #[arg(long, env = "TRIREME_TOKEN", hide_env_values = true)]
    token: String,
    /// Hash of the cluster's CA, from `trireme token create`.
    #[arg(long, value_name = "sha256:HEX")]
    ca_hash: CaHash,
    /// Name of the node [default: the previous name, else the hostname].
    #[arg(long, value_name = "NAME")]
    node_name: Option<String>,
    /// IP address of this node [default: the source address of the route to the API server].
    #[arg(long, value_name = "IP")]
    node_ip: Option<Ipv4Addr>,
    /// Directory for the node's certificates, images and volumes.
    #[arg(long, value_name = "DIR", default_value = STATE_DIR)]
    state_dir: PathBuf,
    /// The kubelet's root directory [default: in the state directory].
    #[arg(long, value_name = "DIR")]
    kubelet_dir: Option<PathBuf>,
    /// Also run the control plane here, with a token from `trireme token create --control-plane`.
    #[arg(long, conflicts_with = "kubelet_dir")]
    control_plane: bool,
    /// Run the node in this terminal, not as a systemd service. This is the default without systemd.
    #[arg(long)]
    foreground: bool,
    #[command(flatten)]
    flags: worker::Flags,
}

pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    let token: Token = options.token.parse()?;
    match (options.control_plane, &token.key) {
        (true, None) => bail!("this token is for nodes; create another with `trireme token create --control-plane`"),
        (false, Some(_)) => bail!("this token is for the control plane; add --control-plane, or use a token for nodes"),
        _ => {}
    }
    let runtime = trireme_machine::runtime()?;
    let as_service = !options.foreground && systemd::is_available();
    // Before the cluster is contacted, which may have no quorum without this machine.
    if let Some((state, name)) = find_interrupted_join(options)? {
        return start_control_plane(&state, &name, as_service, runtime);
    }
    let cluster = runtime.block_on(discovery::discover(&options.server, &token, &options.ca_hash))?;
    let components = options.flags.components.clone().inherit(&cluster.settings.components);
    prerequisites::check_node(&components)?;
    prerequisites::check_runtime(&components)?;
    let state = StateDir::open(&options.state_dir)?;
    let settings = node_settings(options, &state, &cluster)?;
    // They mark the directory as Trireme's, should this attempt fail.
    multicall::link(state.root())?;
    state.protect_contents()?;
    if !options.control_plane {
        worker::validate(&state, &settings)?;
    }
    let is_new = NodeSettings::read(&state)?.is_none_or(|previous| previous.name != settings.name);
    ensure!(
        !is_new || runtime.block_on(cluster.client.api::<Node>().get_opt(&settings.name))?.is_none(),
        "the cluster already has a node named {0}; use --node-name. If that machine no longer exists, run `trireme remove {0}` \
         on the control plane, or delete the Node if the control plane has no state directory",
        settings.name
    );
    for warning in prerequisites::warnings(&[format!("trireme-{}", state.id())]) {
        eprintln!("warning: {warning}");
    }
    if let Some(key) = &token.key {
        ensure!(!state.is_joined_node(), "this machine is a node; run `trireme leave`, and delete its state directory");
        if as_service {
            service::stop(&state)?;
        }
        let NodeSettings { name, address, flags, .. } = settings;
        runtime.block_on(async {
            let options = worker::parse_flags(&flags)?;
            let enrollment = discovery::enrollment(&cluster, &token.id, key).await?;
            membership::join::enroll(&state, name.clone(), address, options, enrollment).await
        })?;
        return start_control_plane(&state, &name, as_service, runtime);
    }
    let was_running = as_service && service::stop(&state)?;
    if let Err(error) = runtime.block_on(register(&state, &settings, &cluster.client)) {
        // The previous certificate and settings are intact.
        return if was_running { service::start(&state).and(Err(error)) } else { Err(error) };
    }

    let NodeSettings { name, address, .. } = &settings;
    if !as_service {
        terminal::line(format_args!(
            "Joined as {name} ({address}). To run it again later: trireme agent --state-dir {}",
            shell::quoted(state.root())
        ))?;
        drop(runtime);
        return up::serve_worker(&state);
    }
    service::start(&state)?;
    runtime.block_on(wait_until_ready(&cluster.client, name, &components))?;
    terminal::line(format_args!("Joined as {name} ({address}). It runs as {}, and starts at boot.", service::UNIT))
}

/// The state directory and the name of this machine, if it has become a member of the cluster's store and has never
/// finished starting. Fails if the directory holds any other control plane.
fn find_interrupted_join(options: &Options) -> anyhow::Result<Option<(StateDir, String)>> {
    let Some(state) = StateDir::existing(&options.state_dir) else { return Ok(None) };
    let Some(cluster) = state.cluster()? else { return Ok(None) };
    let successor = state.successor()?;
    let ca = std::fs::read_to_string(state.pki_dir().join("ca.crt")).unwrap_or_default();
    let is_same_cluster = ClusterCa::parse(&ca).is_ok_and(|ca| ca.hash == options.ca_hash);
    let is_resumable = options.control_plane && is_same_cluster && !cluster.was_up && successor.is_none();
    let member =
        cluster.joined().filter(|it| is_resumable && options.node_name.as_ref().is_none_or(|name| *name == it.name));
    let member = member.with_context(|| {
        format!(
            "{} holds a control plane already, which `trireme agent` runs. To join as a new machine, run `trireme down` \
             and move that directory aside",
            state.root().display()
        )
    })?;
    Ok(Some((state, member.name.clone())))
}

fn start_control_plane(state: &StateDir, name: &str, as_service: bool, runtime: Runtime) -> anyhow::Result<()> {
    let flag = format!("--state-dir {}", shell::quoted(state.root()));
    if !as_service {
        terminal::line(format_args!(
            "Joining the control plane as {name}. To run it again later: trireme agent {flag}"
        ))?;
        drop(runtime);
        return up::serve_stored(state);
    }
    service::start(state)?;
    let (api, processes) = (AdminClient::open(state)?, state.processes());
    let check = async || registry::read(&api).await?.servers.get(name).map(drop).context("it has not registered");
    let registered = runtime.block_on(ready::poll_until(name, &[], &processes, READY_TIMEOUT * 2, check));
    registered
        .map_err(|error| anyhow!("{error:#}\nSee `trireme status {flag}` and `journalctl -u {}`.", service::UNIT))?;
    terminal::line(format_args!(
        "Joined the control plane as {name}. `trireme status {flag}` says which failures it tolerates."
    ))
}

/// Gets the node's certificate, and stores the settings.
async fn register(state: &StateDir, settings: &NodeSettings, client: &Client) -> anyhow::Result<()> {
    let _lock = lock::try_acquire(state.root())?.context("this node is running; stop it before joining again")?;
    let issued = settings.node_certificate().obtain(client, SIGNING_TIMEOUT).await;
    issued.context("failed to get the node's certificate; check that the controllers are running")?;
    settings.discard_derived_certificates(state);
    settings.write(state)
}

fn node_settings(options: &Options, state: &StateDir, cluster: &Cluster) -> anyhow::Result<NodeSettings> {
    let root = state.root().display();
    let previous = NodeSettings::read(state)?;
    if let Some(previous) = &previous {
        ensure!(
            ClusterCa::parse(&previous.ca).is_ok_and(|ca| ca.hash == options.ca_hash),
            "{root} holds a node of another cluster; stop it and delete that directory first. If it is this cluster and its \
             keys were rotated, delete only node.json, which keeps the volumes, and add --node-name={}",
            previous.name
        );
    }
    let is_own = |directory: &std::path::Path| {
        let own = previous.as_ref().map(|previous| &previous.kubelet_dir);
        own.is_some_and(|own| own.canonicalize().ok() == directory.canonicalize().ok())
    };
    if let Some(directory) = options.kubelet_dir.as_ref().filter(|directory| !is_own(directory)) {
        trireme_machine::state::foreign::check_kubelet_dir(directory)?;
    }
    let (previous_name, previous_dir) = previous.map(|previous| (previous.name, previous.kubelet_dir)).unzip();
    let name = trireme_service::node_name(options.node_name.as_deref().or(previous_name.as_deref()))?;
    if let Some(problem) = trireme_machinery::names::is_dns1123_subdomain(&name).first() {
        bail!("invalid node name {name:?}; choose one with --node-name: {problem}");
    }
    ensure!(!matches!(name.split('.').next(), Some("localhost" | "kubernetes")), "{name} is reserved; use --node-name");
    let address = address::node_ip(options.node_ip, &options.server)?;
    let kubelet_dir = options.kubelet_dir.clone().or(previous_dir).unwrap_or_else(|| state.node_dir(1).join("kubelet"));
    let server = format!("https://{}", address::authority(&options.server));
    let kubelet_dir = std::path::absolute(kubelet_dir).context("--kubelet-dir")?;
    let mut settings =
        NodeSettings::new(name, address, server, cluster.ca.clone(), cluster.settings.clone(), kubelet_dir);
    settings.address_is_fixed = options.node_ip.is_some();
    settings.flags = options.flags.to_arguments()?;
    Ok(settings)
}

async fn wait_until_ready(client: &Client, name: &str, components: &Replacements) -> anyhow::Result<()> {
    let deadline = Instant::now() + READY_TIMEOUT;
    loop {
        let check = async { ready::check_node(&client.get_json(&format!("/api/v1/nodes/{name}")).await?, components) };
        match check.await {
            Ok(()) => return Ok(()),
            Err(error) if Instant::now() >= deadline => {
                bail!("{name} has joined but is not ready: {error:#}\nSee `journalctl -u {}`.", service::UNIT)
            }
            Err(_) => tokio::time::sleep(POLL_INTERVAL * 10).await,
        }
    }
}
