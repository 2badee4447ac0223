//! `trireme agent`: runs a joined node's processes, restarts those that exit, and renews their certificates.

use std::{
    net::Ipv4Addr,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, anyhow, ensure};
use clap::Parser as _;
use trireme_certificates::Certificate;
use trireme_client::{Client, Config};
use trireme_pki::Identity;
use trireme_service::tasks;

use super::settings::{NodeSettings, STATE_DIR};
use crate::{
    down, images, lock, multicall,
    node::{self, Containerd, NodeConfig, Ports},
    process::{self, HIGH_PRIORITY, POLL_INTERVAL, Process},
    setting::{self, Setting},
    shell,
    state::StateDir,
    up,
};

/// The file with the upstream name servers, on a host whose /etc/resolv.conf points to systemd-resolved, which Pods
/// cannot reach.
const RESOLVED_CONF: &str = "/run/systemd/resolve/resolv.conf";
const DNS_PORT: u16 = 10_053;
const DNS_HEALTH_PORT: u16 = 9153;

/// The command line.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// State directory created by `trireme join`.
    #[arg(long, value_name = "DIR", default_value = STATE_DIR)]
    state_dir: PathBuf,
}

/// The options of `join` that configure the node's processes.
#[derive(clap::Parser)]
pub(super) struct Flags {
    /// OTLP/gRPC endpoint for traces, such as `http://192.0.2.1:4317`.
    #[arg(long, value_name = "URL", value_parser = up::parse_otlp_endpoint)]
    otlp: Option<String>,
    /// Directory of image archives (*.tar, *.tar.gz) to import at each start, in addition to the built-in images.
    #[arg(long, value_name = "DIR")]
    images: Option<PathBuf>,
    #[command(flatten)]
    containerd: Containerd,
    /// Set a flag of a service, such as kubelet.max-pods=50. Repeatable.
    #[arg(long, value_name = "SERVICE.FLAG=VALUE")]
    set: Vec<Setting>,
}

impl Flags {
    /// The arguments that reproduce these options in any working directory.
    pub(super) fn to_arguments(&self) -> anyhow::Result<Vec<String>> {
        let mut arguments = self.containerd.to_arguments()?;
        arguments.extend(self.otlp.iter().map(|url| format!("--otlp={url}")));
        if let Some(directory) = &self.images {
            arguments.push(format!("--images={}", std::path::absolute(directory).context("--images")?.display()));
        }
        arguments.extend(
            self.set.iter().map(|setting| format!("--set={}.{}={}", setting.service, setting.flag, setting.value)),
        );
        Ok(arguments)
    }

    fn from_settings(settings: &NodeSettings) -> anyhow::Result<Self> {
        let args = std::iter::once("agent").chain(settings.flags.iter().map(String::as_str));
        Self::try_parse_from(args).map_err(|error| anyhow!("invalid flags in node.json: {error}"))
    }
}

pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    up::check_node_prerequisites()?;
    serve(&StateDir::existing(&options.state_dir).with_context(|| not_joined_message(&options.state_dir))?)
}

fn not_joined_message(directory: &Path) -> String {
    format!("{} holds no joined node; run the command that `trireme token create` prints", directory.display())
}

/// The command that runs this node.
pub(super) fn command(state: &StateDir) -> String {
    format!("trireme agent --state-dir {}", shell::quoted(state.root()))
}

/// Rejects options with which the node could not start.
pub(super) fn validate_options(state: &StateDir, settings: &NodeSettings) -> anyhow::Result<()> {
    let flags = Flags::from_settings(settings)?;
    images::archives(flags.images.as_deref())?;
    let config = node_config(state, settings, &flags)?;
    up::check_flags(&services(&config, state, settings, &flags)?, &config.binaries, &flags.set)
}

/// Runs the node until SIGTERM or SIGINT. Then stops its Pods and reverts its changes to the host.
pub(super) fn serve(state: &StateDir) -> anyhow::Result<()> {
    let mut settings = NodeSettings::read(state)?.with_context(|| not_joined_message(state.root()))?;
    let fixed = settings.address_is_fixed.then_some(settings.address);
    settings.address = super::address::node_ip(fixed, &settings.server.parse()?)?;
    let _lock = lock::try_acquire(state.root())?.context("this node is already running")?;
    let node_certificate = settings.node_certificate();
    ensure!(node_certificate.is_valid(), "the node's certificate has expired; join again with a new token");
    let flags = Flags::from_settings(&settings)?;
    let archives = images::archives(flags.images.as_deref())?;
    let config = node_config(state, &settings, &flags)?;
    // An agent that was killed has left its processes behind, with their ports.
    if !process::find_by_state_dir(state.root())?.is_empty() {
        down::stop_joined_node(state)?;
    }
    let services = services(&config, state, &settings, &flags)?.into_iter().map(|p| p.with_state_dir(state)).collect();
    let containerd = config.containerd()?.with_state_dir(state);

    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let result = runtime.block_on(async {
        let _logging = trireme_telemetry::init(trireme_telemetry::Settings::new("agent"))?;
        let client = Client::new(Config::from_kubeconfig(settings.write_kubeconfig(state, &node_certificate)?, None)?)?;
        let certificates: Vec<_> =
            agent_identities(&settings).into_iter().map(|identity| certificate(state, identity)).collect();
        for certificate in &certificates {
            tasks::detach(certificate.clone().keep_renewed(client.clone()));
        }
        let prepare = async {
            images::Catalog::open(&images::LoadedImages::new(state.root()), &archives)?
                .import(&config.directory, &config.socket)?;
            while !certificates.iter().all(Certificate::is_valid) {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            Ok(())
        };
        node::supervise(containerd, &config.socket, prepare, services).await
    });
    drop(runtime);
    result.and(down::stop_joined_node(state))
}

/// The identities whose certificates the agent requests, using the node's certificate.
fn agent_identities(settings: &NodeSettings) -> Vec<Identity> {
    let identities = Identity::node_agents().into_iter();
    identities.filter(|identity| settings.cluster.node_dns || *identity != Identity::dns()).collect()
}

fn certificate(state: &StateDir, identity: Identity) -> Certificate {
    Certificate { file: state.pki_dir().join(format!("{}.pem", identity.file)), identity }
}

/// The flags that connect a service to the API server.
fn client_flags(state: &StateDir, settings: &NodeSettings, certificate: &Certificate) -> anyhow::Result<Vec<String>> {
    let mut flags = vec![format!("--kubeconfig={}", settings.write_kubeconfig(state, certificate)?.display())];
    flags.extend(settings.cluster.resources_endpoint.iter().map(|url| format!("--resources-endpoint={url}")));
    Ok(flags)
}

fn node_config(state: &StateDir, settings: &NodeSettings, flags: &Flags) -> anyhow::Result<NodeConfig> {
    let flags_for = |identity| client_flags(state, settings, &certificate(state, identity));
    Ok(NodeConfig {
        name: settings.name.clone(),
        address: settings.address,
        directory: state.node_dir(1),
        kubelet_dir: settings.kubelet_dir.clone(),
        socket: state.run_dir().join("containerd-1.sock"),
        binaries: multicall::link(state.root())?,
        cluster_id: state.id(),
        cgroup: format!("/trireme-{}-n1", state.id()),
        health_address: Ipv4Addr::LOCALHOST,
        ports: Ports::DEFAULT,
        containerd: flags.containerd.clone(),
        apparmor: true,
        common_flags: flags.otlp.iter().map(|url| format!("--otlp-endpoint={url}")).collect(),
        kubelet_client_flags: client_flags(state, settings, &settings.node_certificate())?,
        proxy_client_flags: flags_for(Identity::proxy())?,
        network_client_flags: flags_for(Identity::network())?,
        local_path_client_flags: flags_for(Identity::local_path())?,
        serving_cert: None,
        client_ca: settings.write_ca(state)?,
    })
}

/// Every process but containerd.
fn services(
    config: &NodeConfig,
    state: &StateDir,
    settings: &NodeSettings,
    flags: &Flags,
) -> anyhow::Result<Vec<Process>> {
    let cluster = &settings.cluster;
    let mut kubelet = config.kubelet(false);
    kubelet.niceness = HIGH_PRIORITY;
    if up::resolves_through_loopback() && Path::new(RESOLVED_CONF).exists() {
        kubelet.arguments.push(format!("--resolv-conf={RESOLVED_CONF}"));
    }
    let mut processes = vec![config.network(), kubelet, config.proxy(), config.local_path()];
    if cluster.node_dns {
        let mut arguments = client_flags(state, settings, &certificate(state, Identity::dns()))?;
        arguments.extend([
            format!("--hostname-override={}", settings.name),
            format!("--bind-address={}", settings.address),
            format!("--port={DNS_PORT}"),
            format!("--cluster-dns={}", cluster.cluster_dns),
            format!("--health-bind-address={}:{DNS_HEALTH_PORT}", config.health_address),
        ]);
        processes.push(config.service("dns", DNS_HEALTH_PORT, arguments));
    }
    let set = |service: &str, flag: &str, value: String| Setting { service: service.into(), flag: flag.into(), value };
    let cluster_settings = [
        set("network", "cluster-cidr", cluster.pod_cidr.clone()),
        set("proxy", "cluster-cidr", cluster.pod_cidr.clone()),
        set("kubelet", "cluster-dns", cluster.cluster_dns.to_string()),
    ];
    setting::apply(&cluster_settings, &mut processes)?;
    setting::apply(&flags.set, &mut processes)?;
    Ok(processes)
}
