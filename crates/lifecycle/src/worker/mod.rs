//! A joined node: its options, and the plan that follows from its stored settings.

pub mod address;

use std::path::PathBuf;

use anyhow::{Context as _, anyhow, bail};
use clap::Parser as _;
use trireme_certificates::{Certificate, Invalid};
use trireme_cluster::{Machine, Node, Plan, Replacements, Role, Setting, Spec, Worker, containerd::Containerd, spec};
use trireme_machine::{
    host::resolver,
    images, planning,
    process::POLL_INTERVAL,
    state::{StateDir, joined::NodeSettings},
    tilde,
};

/// The options of `join` that configure the node's processes.
#[derive(clap::Parser)]
pub struct Flags {
    /// OTLP/gRPC endpoint for traces, such as `http://192.0.2.1:4317`.
    #[arg(long, value_name = "URL", value_parser = spec::parse_otlp_endpoint)]
    otlp: Option<String>,
    /// Failure domain of this machine; it becomes the Node's label topology.kubernetes.io/zone.
    #[arg(long, value_name = "NAME", value_parser = spec::parse_zone)]
    zone: Option<String>,
    /// Directory of image archives (*.tar, *.tar.gz) to import at each start, in addition to the built-in images.
    #[arg(long, value_name = "DIR")]
    images: Option<PathBuf>,
    #[command(flatten)]
    containerd: Containerd,
    /// The built-in components that are replaced.
    #[command(flatten)]
    pub components: Replacements,
    /// Set a flag of a service, such as kubelet.max-pods=50. Repeatable.
    #[arg(long, value_name = "SERVICE.FLAG=VALUE", value_parser = tilde::parse_setting)]
    set: Vec<Setting>,
}

impl Flags {
    /// The arguments that reproduce these options in any working directory.
    pub fn to_arguments(&self) -> anyhow::Result<Vec<String>> {
        let mut arguments = self.containerd.to_arguments()?;
        arguments.extend(self.components.to_arguments());
        arguments.extend(self.otlp.iter().map(|url| format!("--otlp={url}")));
        arguments.extend(self.zone.iter().map(|zone| format!("--zone={zone}")));
        if let Some(directory) = &self.images {
            arguments.push(format!("--images={}", std::path::absolute(directory).context("--images")?.display()));
        }
        arguments.extend(self.set.iter().map(|setting| format!("--set={}", String::from(setting.clone()))));
        Ok(arguments)
    }
}

/// The specification that [`Flags::to_arguments`] stand for.
pub fn parse_flags(arguments: &[String]) -> anyhow::Result<Spec> {
    let args = std::iter::once("agent").chain(arguments.iter().map(String::as_str));
    let flags = Flags::try_parse_from(args).map_err(|error| anyhow!("invalid flags in node.json: {error}"))?;
    let mut spec = Spec::default();
    (spec.otlp, spec.zone, spec.images) = (flags.otlp, flags.zone, flags.images);
    (spec.containerd, spec.components, spec.set) = (flags.containerd, flags.components, flags.set);
    Ok(spec)
}

/// The node's part of the cluster's specification.
fn spec(settings: &NodeSettings) -> anyhow::Result<Spec> {
    let mut spec = parse_flags(&settings.flags)?;
    spec.components = spec.components.inherit(&settings.cluster.components);
    if !settings.manages_disk && spec.setting("kubelet", "shared-disk").is_none() {
        spec.set.push("kubelet.shared-disk=true".to_owned().try_into().map_err(anyhow::Error::msg)?);
    }
    spec.network.pod_cidr = Some(settings.cluster.pod_cidr.clone().try_into().map_err(anyhow::Error::msg)?);
    Ok(spec)
}

/// The built-in components that the node does not run.
pub fn replacements(state: &StateDir) -> anyhow::Result<Replacements> {
    Ok(spec(&NodeSettings::read(state)?.context("node.json is missing")?)?.components)
}

fn inspect(state: &StateDir, settings: &NodeSettings) -> anyhow::Result<Machine> {
    let mut worker = Worker::new(settings.server.clone(), settings.cluster.cluster_dns);
    worker.resources_endpoint.clone_from(&settings.cluster.resources_endpoint);
    worker.is_self_contained = settings.cluster.node_dns;
    let mut machine = planning::inspect(Role::Worker(worker), state.root())?;
    (machine.id, machine.ca) = (state.id(), settings.ca.clone());
    let cgroup = format!("/trireme-{}-n1", state.id());
    let mut node = Node::new(settings.name.clone(), settings.address, state.node_dir(1), state.socket(1), cgroup);
    node.ipv6_address = trireme_machine::host::ipv6_beside(settings.address);
    node.kubelet_dir.clone_from(&settings.kubelet_dir);
    node.resolv_conf = resolver::upstream_conf();
    machine.nodes.insert(1, node);
    Ok(machine)
}

/// Rejects options with which the node could not start.
pub fn validate(state: &StateDir, settings: &NodeSettings) -> anyhow::Result<()> {
    let spec = spec(settings)?;
    images::archives(spec.images.as_deref())?;
    planning::plan(&spec, &inspect(state, settings)?).map(drop)
}

/// Plans the node and writes its files. Also returns what must be done between the start of containerd and that of the
/// services.
pub fn plan_start(state: &StateDir) -> anyhow::Result<(Plan, impl FnOnce() -> anyhow::Result<()> + Send + use<>)> {
    let mut settings = NodeSettings::read(state)?.context("node.json is missing")?;
    let (server, stored) = (settings.server.parse()?, Some(settings.address));
    // The control plane's name or route may be missing for now.
    let detected = address::node_ip(stored.filter(|_| settings.address_is_fixed), &server);
    settings.address = detected.or_else(|error| address::node_ip(stored, &server).map_err(|_| error))?;
    if stored != Some(settings.address) {
        settings.write(state)?;
    }
    if let Err(invalid @ (Invalid::Missing | Invalid::Expired { .. })) = settings.node_certificate().check() {
        bail!("the node's certificate {invalid}; unless the clock is wrong, join again with a new token");
    }
    let (spec, mut machine) = (spec(&settings)?, inspect(state, &settings)?);
    let archives = images::archives(spec.images.as_deref())?;
    machine.nodes.values_mut().try_for_each(planning::prepare_runtime)?;
    let plan = planning::plan(&spec, &machine)?;
    planning::write_files(&plan)?;
    trireme_machine::host::sysctls::record(&state.id())?;

    let certificates =
        plan.requested.iter().map(|r| Certificate { identity: r.identity.clone(), file: r.file.clone() });
    let (certificates, state): (Vec<_>, _) = (certificates.collect(), state.clone());
    let prepare = move || {
        if !spec.is_disabled("containerd") {
            let loaded = images::LoadedImages::new(state.root());
            images::Catalog::open(&loaded, &archives)?.import(&state.node_dir(1), &state.socket(1))?;
        }
        while !certificates.iter().all(Certificate::is_valid) {
            std::thread::sleep(POLL_INTERVAL * 5);
        }
        Ok(())
    };
    Ok((plan, prepare))
}

#[cfg(test)]
mod tests {
    use trireme_machine::state::joined::ClusterSettings;

    use super::*;

    #[test]
    fn a_machine_that_joins_evicts_pods_when_its_disk_is_full() {
        let cluster = ClusterSettings::new("10.244.0.0/16".to_owned(), "10.96.0.10".parse().unwrap());
        let address = [192, 0, 2, 1].into();
        let node = NodeSettings::new("a".to_owned(), address, String::new(), String::new(), cluster, PathBuf::new());
        assert!(spec(&node).unwrap().setting("kubelet", "shared-disk").is_none());
    }
}
