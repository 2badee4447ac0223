//! `trireme node`: runs a node in its own container, as in the Compose file. Its processes share the container's network.

use std::{net::Ipv4Addr, path::PathBuf};

use anyhow::{Context as _, ensure};
use trireme_cluster::{
    Container, Machine, Node, Plan, ReadinessCheck, Replacements, Role, Setting, Spec, containerd::Containerd,
};
use trireme_lifecycle::{converge::PROXY_HEALTH_PORT, supervision};
use trireme_machine::{errors::Errors, images, inventory, process::Processes, teardown, tilde};

use super::node_pool::NodePool;
use crate::{
    ui::terminal,
    up::{
        container::{self, CONTAINERD_SOCKET},
        supervise,
    },
};

/// The resolver for Pods that use the node's (`dnsPolicy: Default`). This container's own resolver listens on loopback,
/// which Pods cannot reach.
const RESOLV_CONF: &str = "nameserver 10.96.0.10\n";
/// The readiness endpoints of the services that run, one on each line, for the container's health check.
const READINESS_URLS: &str = "/run/trireme-readiness";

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
    #[command(flatten)]
    components: Replacements,
    /// Set a flag of a service, such as kubelet.max-pods=50. Repeatable.
    #[arg(long, value_parser = tilde::parse_setting)]
    set: Vec<Setting>,
}

/// Runs a node until SIGTERM or SIGINT, and then stops its Pods.
pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    ensure!(!options.components.replaces("dns"), "--disable=dns: a node runs no DNS; under Compose, set TRIREME_DNS=0");
    let (name, address, _lock) = options.pool.acquire(&options.dir)?;
    let directory = options.dir.join(&name).canonicalize().context("--dir")?;
    if let Some(target) = &options.kubelet_dir {
        container::bind_mount(&directory.join("kubelet"), target)?;
    }
    container::link_node_directory(&directory)?;
    container::share_mounts()?;
    container::delegate_cgroups()?;
    container::assign_address(address)?;
    terminal::line(format_args!("starting node {name} at {address}"))?;
    let mut spec = Spec::default();
    (spec.containerd, spec.set) = (options.containerd.clone(), options.set.clone());
    spec.components = options.components.clone();
    // The Compose file sets flags of the network and the proxy whether or not they run.
    for Setting { service, flag, .. } in spec.set.extract_if(.., |it| options.components.replaces(&it.service)) {
        eprintln!("note: --set {service}.{flag} has no effect, since {service} is disabled");
    }
    let plan = trireme_machine::planning::plan(&spec, &inspect(options, &name, address, directory.clone())?)?;
    trireme_machine::planning::write_files(&plan)?;
    std::fs::write(READINESS_URLS, readiness_urls(&plan)).context(READINESS_URLS)?;
    if let Some(instances) = &options.instances_dir {
        inventory::register(instances, &name, inventory::Entry { address, proxy_health_port: PROXY_HEALTH_PORT })?;
    }
    let (archives, loaded) =
        (images::archives_or_default(options.images.as_deref())?, images::LoadedImages::new(&options.dir));
    let processes = Processes::new(&directory);
    let import_images = move || {
        if spec.is_disabled("containerd") {
            return Ok(());
        }
        images::Catalog::open(&loaded, &archives)?.import(&directory, CONTAINERD_SOCKET.as_ref())?;
        images::pool::serve(loaded, &directory, CONTAINERD_SOCKET.as_ref())
    };
    let (_, prepared) = supervise::run(&processes, supervision::submit_node(&processes, plan, import_images)?)?;
    // Pods are stopped, as on a machine that shuts down.
    let mut errors = Errors::default();
    teardown::stop_processes(&processes, |_| Some(CONTAINERD_SOCKET.into()), false, &mut errors);
    if let Err(error) = errors.into_result() {
        eprintln!("warning: {error:#}");
    }
    prepared?;
    // Only after an orderly stop: a node that crashed has not been removed.
    options.instances_dir.as_ref().map_or(Ok(()), |instances| inventory::deregister(instances, &name))
}

fn readiness_urls(plan: &Plan) -> String {
    let urls = plan.processes.iter().filter_map(|process| match process.ready {
        ReadinessCheck::Http(_, port) => Some(format!("http://127.0.0.1:{port}/readyz\n")),
        _ => None,
    });
    urls.collect()
}

fn inspect(options: &Options, name: &str, address: Ipv4Addr, directory: PathBuf) -> anyhow::Result<Machine> {
    let mut container = Container::default();
    container.resources_endpoint.clone_from(&options.resources_endpoint);
    container.has_cloud_controller = options.instances_dir.is_some();
    container.has_network_identity = options.pki.join("network.kubeconfig").exists();
    let mut machine = trireme_machine::planning::inspect(Role::Container(container), &directory)?;
    machine.pki.clone_from(&options.pki);
    let resolv_conf = directory.join("resolv.conf");
    std::fs::write(&resolv_conf, RESOLV_CONF).with_context(|| resolv_conf.display().to_string())?;
    let mut node = Node::new(name.to_owned(), address, directory, CONTAINERD_SOCKET.into(), "/trireme".to_owned());
    node.kubelet_dir = options.kubelet_dir.clone().unwrap_or(node.kubelet_dir);
    node.resolv_conf = Some(resolv_conf);
    trireme_machine::planning::prepare_runtime(&mut node)?;
    machine.nodes.insert(1, node);
    Ok(machine)
}
