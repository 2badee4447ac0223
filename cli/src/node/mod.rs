//! `trireme node`: runs a node in its own container, as in the Compose file. containerd, the network agent, the
//! kubelet, the proxy and the volume provisioner share the container's network, and each is restarted when it exits.
//!
//! `trireme up` starts the same processes itself, separately; [`NodeConfig`] builds the command lines for both.

mod config;
mod containerd;
pub(crate) mod features;
mod machine;
mod pool;
mod supervisor;

use std::{
    net::Ipv4Addr,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail};
use tokio::signal::unix::{SignalKind, signal};
use trireme_cloud_controller::inventory;
use trireme_pki::Pair;
use trireme_service::tasks;

use self::supervisor::Supervised;
pub(crate) use self::{
    config::{NodeConfig, Ports, network_flags, proxy_flags},
    containerd::Containerd,
    pool::NodePool,
};
use crate::{
    cri, images, multicall,
    process::{POLL_INTERVAL, Process},
    setting::{self, Setting},
    terminal,
};

/// containerd's default socket, where its clients look for it.
const SOCKET: &str = "/run/containerd/containerd.sock";
/// The timeout for containerd to become ready.
const CONTAINERD_TIMEOUT: Duration = Duration::from_secs(60);
/// The resolver for Pods that use the node's (`dnsPolicy: Default`). This container's own resolver listens on loopback,
/// which Pods cannot reach.
const RESOLV_CONF: &str = "nameserver 10.96.0.10\n";

/// The command line.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// Address range of the node pool. The node takes the first free address, which determines its name and directory.
    #[arg(long)]
    pool: NodePool,
    /// Directory that all nodes of the pool share; each has a subdirectory.
    #[arg(long, default_value = "/var/lib/trireme")]
    dir: PathBuf,
    /// Directory with the keys and kubeconfigs from `trireme pki --node-pool`.
    #[arg(long, default_value = "/pki")]
    pki: PathBuf,
    /// The API server's gRPC endpoint, such as `https://api:6444`; without it, the kubeconfigs' server is used.
    #[arg(long)]
    resources_endpoint: Option<String>,
    /// The cloud-controller's --instances-dir. The node registers there, and is tainted until it is initialized.
    #[arg(long, value_name = "DIR")]
    instances_dir: Option<PathBuf>,
    /// Mount the kubelet's root directory at this path. CSI drivers expect it at /var/lib/kubelet.
    #[arg(long, value_name = "DIR")]
    kubelet_dir: Option<PathBuf>,
    /// Directory of image archives (*.tar, *.tar.gz) to import, in addition to the built-in images.
    #[arg(long)]
    images: Option<PathBuf>,
    #[command(flatten)]
    containerd: Containerd,
    /// Set a flag of a service, such as kubelet.max-pods=50. Repeatable.
    #[arg(long)]
    set: Vec<Setting>,
}

/// Runs a node until SIGTERM or SIGINT, and then stops its Pods.
pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    let (name, address, _lock) = options.pool.acquire(&options.dir)?;
    if let Some(directory) = &options.kubelet_dir {
        machine::bind_mount(&options.dir.join(&name).join("kubelet"), directory)?;
    }
    machine::share_mounts()?;
    machine::delegate_cgroups()?;
    machine::assign_address(address)?;
    terminal::line(format_args!("starting node {name} at {address}"))?;
    let config = node_config(options, &name, address)?;
    if let Some(directory) = &options.instances_dir {
        inventory::register(directory, &name, inventory::Entry { address, proxy_health_port: config.ports.proxy })?;
    }
    let archives = images::archives_or_default(options.images.as_deref())?;
    let kubelet = config.kubelet(options.instances_dir.is_some());
    let mut processes = [config.containerd()?, config.network(), kubelet, config.proxy(), config.local_path()];
    setting::apply(&options.set, &mut processes)?;
    let [containerd, others @ ..] = processes;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let prepare = async {
        let loaded = images::LoadedImages::new(&options.dir);
        images::Catalog::open(&loaded, &archives)?.import(&config.directory, &config.socket)?;
        images::pool::serve(loaded, &config.directory, &config.socket)
    };
    runtime.block_on(supervise(containerd, &config.socket, prepare, others.into()))?;
    // Only after an orderly stop: a node that crashed has not been removed.
    options.instances_dir.as_ref().map_or(Ok(()), |directory| inventory::deregister(directory, &name))
}

/// Starts containerd, runs `prepare`, and keeps the services running until SIGTERM or SIGINT. Then stops them and the
/// Pods.
pub(crate) async fn supervise(
    containerd: Process,
    socket: &Path,
    prepare: impl Future<Output = anyhow::Result<()>>,
    services: Vec<Process>,
) -> anyhow::Result<()> {
    let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    let containerd = Supervised::start(containerd);
    let mut started = Vec::new();
    let serve = async {
        wait_for_socket(socket).await?;
        prepare.await?;
        started.extend(services.into_iter().map(Supervised::start));
        std::future::pending().await
    };
    let result = tokio::select! {
        failure = serve => failure,
        _ = terminate.recv() => Ok(()),
        _ = interrupt.recv() => Ok(()),
    };
    futures::future::join_all(started.into_iter().map(Supervised::stop)).await;
    // Pods are stopped, as on a machine that shuts down.
    let socket = socket.to_owned();
    if let Err(error) = tasks::blocking(move || cri::remove_pods(&socket)).await? {
        eprintln!("failed to stop Pods: {error:#}");
    }
    containerd.stop().await;
    result
}

fn node_config(options: &Options, name: &str, address: Ipv4Addr) -> anyhow::Result<NodeConfig> {
    let directory = options.dir.join(name);
    let file = |name: String| options.pki.join(name);
    let client_flags = |identity: &str| {
        let kubeconfig = file(format!("{identity}.kubeconfig"));
        let mut flags = vec![format!("--kubeconfig={}", kubeconfig.display())];
        flags.extend(options.resources_endpoint.iter().map(|url| format!("--resources-endpoint={url}")));
        flags
    };
    let resolv_conf = directory.join("resolv.conf");
    std::fs::write(&resolv_conf, RESOLV_CONF).with_context(|| resolv_conf.display().to_string())?;
    let mut kubelet_client = client_flags(&format!("kubelet-{name}"));
    kubelet_client.push(format!("--resolv-conf={}", resolv_conf.display()));
    let serving = format!("kubelet-{name}-server");
    Ok(NodeConfig {
        kubelet_dir: options.kubelet_dir.clone().unwrap_or_else(|| directory.join("kubelet")),
        name: name.to_owned(),
        address,
        directory,
        socket: SOCKET.into(),
        binaries: multicall::link(&options.dir.join(name))?,
        cluster_id: String::new(),
        cgroup: "/trireme".to_owned(),
        health_address: Ipv4Addr::UNSPECIFIED,
        ports: Ports::DEFAULT,
        containerd: options.containerd.clone(),
        apparmor: false,
        common_flags: Vec::new(),
        kubelet_client_flags: kubelet_client,
        proxy_client_flags: client_flags("proxy"),
        // In a directory that an earlier release generated, the agent has no identity of its own.
        network_client_flags: client_flags(if file("network.kubeconfig".to_owned()).exists() {
            "network"
        } else {
            "proxy"
        }),
        local_path_client_flags: client_flags("local-path"),
        serving_cert: Some(Pair { cert: file(format!("{serving}.crt")), key: file(format!("{serving}.key")) }),
        client_ca: file("ca.crt".to_owned()),
    })
}

async fn wait_for_socket(socket: &Path) -> anyhow::Result<()> {
    let deadline = Instant::now() + CONTAINERD_TIMEOUT;
    while tokio::net::UnixStream::connect(socket).await.is_err() {
        if Instant::now() >= deadline {
            bail!("containerd is not serving after {} s", CONTAINERD_TIMEOUT.as_secs());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
