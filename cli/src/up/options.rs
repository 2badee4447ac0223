//! The command line of `trireme up`.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use clap::{
    Args as _, FromArgMatches as _,
    builder::{PossibleValue, PossibleValuesParser},
};
use trireme_cluster::{
    COMPONENTS, Replacements, Scope, Setting, Spec,
    containerd::Containerd,
    spec::{IpFamily, ProxyMode, parse_otlp_endpoint, parse_store_members, parse_zone},
};
use trireme_inspect::manifests;
use trireme_machine::state::{STATE_DIR, StateDir};

use super::store_data;
use crate::{shell, tilde};

/// The options that are fields of the specification.
const SPEC_OPTIONS: &[&str] = &[
    "zone",
    "nodes",
    "controllers",
    "store_members",
    "api_port",
    "api_name",
    "otlp",
    "ip_family",
    "proxy_mode",
    "set",
    "no_default_storage_class",
    "no_metrics_server",
    "no_recorder",
    "no_console",
    "images",
    "manifests",
    "ingress",
    "gateway_api_crds",
    "registry",
    "registry_hosts",
    "runtime_handler",
    "cgroup_driver",
    "disable",
    "container_runtime_endpoint",
    "cloud_provider",
];

/// The argument that selects this cluster in a suggested command; empty for the default.
pub(super) fn state_dir_flag(state: &StateDir) -> String {
    match StateDir::existing(STATE_DIR.as_ref()) {
        Some(default) if default.root() == state.root() => String::new(),
        _ => format!(" --state-dir {}", shell::quoted(state.root())),
    }
}

/// The command line.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// Directory for the cluster's data, certificates and logs.
    #[arg(long, value_name = "DIR", default_value = STATE_DIR)]
    pub(crate) state_dir: PathBuf,
    /// Read the cluster's specification from this YAML or JSON file, instead of the options that it covers.
    #[arg(long, value_name = "FILE", conflicts_with_all = SPEC_OPTIONS)]
    config: Option<PathBuf>,
    /// Supervise the cluster in this process, and stop it on SIGTERM or SIGINT.
    #[arg(long)]
    pub(super) foreground: bool,
    /// Start only these components (comma-separated).
    #[arg(long, value_name = "COMPONENTS", value_delimiter = ',', value_parser = component_names())]
    only: Vec<String>,
    /// Number of nodes; 0 starts only the control plane and needs no root. Existing nodes are never removed.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u8).range(0..=100))]
    nodes: u8,
    /// Number of controller workers.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=16))]
    controllers: u8,
    /// Number of store members: 1, 3 or 5. Fixed when the cluster is created [default: 1].
    #[arg(long, value_name = "N", value_parser = parse_store_members)]
    store_members: Option<u8>,
    /// Failure domain of this machine; it becomes its Nodes' label topology.kubernetes.io/zone [default: the previous
    /// zone].
    #[arg(long, value_name = "NAME", value_parser = parse_zone)]
    zone: Option<String>,
    /// API server port [default: the previous port, else 6443, else a free port].
    #[arg(long, value_name = "PORT")]
    api_port: Option<u16>,
    /// More DNS names or IP addresses for the API server's certificate (comma-separated) [default: the previous ones].
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    api_name: Vec<String>,
    /// OTLP/gRPC endpoint for traces, such as `http://127.0.0.1:4317`.
    #[arg(long, value_name = "URL", value_parser = parse_otlp_endpoint)]
    otlp: Option<String>,
    /// Address families of Pods and Services. Fixed when the cluster is created [default: ipv4].
    #[arg(long, value_name = "FAMILY", value_enum)]
    ip_family: Option<IpFamily>,
    /// How the nodes' proxies implement Services. Changing it removes the other mode's rules.
    #[arg(long, value_name = "MODE", value_enum, default_value_t)]
    proxy_mode: ProxyMode,
    /// Set a flag of a service, such as controllers.node-monitor-grace-period=20s. Repeatable.
    #[arg(long, value_name = "SERVICE.FLAG=VALUE", value_parser = tilde::parse_setting)]
    set: Vec<Setting>,
    /// Do not apply ./examples or the built-in example to a new cluster.
    #[arg(long, conflicts_with = "examples")]
    pub(crate) no_examples: bool,
    /// Do not install the default StorageClass, local-path, and remove it if it was installed. Volumes are not
    /// affected.
    #[arg(long)]
    no_default_storage_class: bool,
    /// Do not run the built-in metrics server, and stop it if it is running.
    #[arg(long)]
    no_metrics_server: bool,
    /// Do not run the recorder, and stop it if it is running. The recorded history is kept.
    #[arg(long)]
    no_recorder: bool,
    /// Do not run the web console, and stop it if it is running.
    #[arg(long)]
    no_console: bool,
    /// Database of the recorder and the cloud-controller: postgres://USER:PASSWORD@HOST/DATABASE, or sqlite for files
    /// in the state directory [default: the previous choice, else sqlite].
    // Parsed later, because clap would print a value that it rejects.
    #[arg(long, value_name = "URL", env = "TRIREME_DATABASE_URL", hide_env_values = true)]
    pub(crate) database_url: Option<String>,
    /// Directory of image archives (*.tar, *.tar.gz) to import, in addition to the built-in images [default: images
    /// beside the binary's directory, such as target/images, if it exists].
    #[arg(long, value_name = "DIR")]
    images: Option<PathBuf>,
    /// Directory of manifests (*.yaml, *.yml, *.json) to apply at every start, before the cluster is reported ready.
    #[arg(long, value_name = "DIR")]
    manifests: Option<PathBuf>,
    /// Install Traefik for Ingresses and the Gateway API. Downloads the Gateway API's CRDs unless the cluster has them.
    #[arg(long)]
    ingress: bool,
    /// Read the Gateway API's CRDs from this copy of config/crd/standard of its release 1.5.1.
    #[arg(long, value_name = "DIR", requires = "ingress")]
    gateway_api_crds: Option<PathBuf>,
    /// Run an image registry at localhost:PORT, for this host and its nodes [default port: 5000].
    #[arg(long, value_name = "PORT", num_args = 0..=1, default_missing_value = "5000")]
    registry: Option<u16>,
    #[command(flatten)]
    containerd: Containerd,
    #[command(flatten)]
    components: Replacements,
    /// Apply the manifests in this directory or file. Without a value: ./examples if it exists, else the built-in
    /// example.
    #[arg(long, value_name = "PATH")]
    pub(crate) examples: Option<Option<PathBuf>>,
    #[arg(skip)]
    pub(super) is_internal: bool,
    #[arg(skip)]
    pub(super) is_stored: bool,
    #[arg(skip)]
    pub(super) changes_nodes: bool,
}

fn component_names() -> PossibleValuesParser {
    let values =
        COMPONENTS.iter().filter_map(|component| Some(PossibleValue::new(component.name).help(component.about?)));
    PossibleValuesParser::new(values)
}

/// The components that this run starts.
pub(super) struct Selection {
    components: BTreeSet<&'static str>,
    /// Whether there was no `--only`.
    pub(super) is_complete: bool,
    /// Whether another command applies the stored specification, in whose environment the services do not belong.
    pub(super) is_internal: bool,
    /// Whether that command adds or removes a node.
    pub(super) changes_nodes: bool,
}

impl Selection {
    pub(super) fn has(&self, component: &str) -> bool {
        self.components.contains(component)
    }

    pub(super) fn is_any_on_node(&self) -> bool {
        COMPONENTS.iter().any(|component| component.scope == Scope::Node && self.has(component.name))
    }

    /// Whether these are all the selected components.
    pub(super) fn is_only(&self, component: &str) -> bool {
        self.components.iter().eq([&component])
    }
}

impl Options {
    /// The options that apply the stored specification.
    pub(super) fn stored(state: &StateDir, foreground: bool) -> anyhow::Result<Self> {
        let matches = Self::augment_args(clap::Command::new("up")).try_get_matches_from(["up", "--no-examples"])?;
        let (state_dir, config) = (state.root().to_owned(), Some(state.spec_file()));
        let defaults = Self::from_arg_matches(&matches)?;
        Ok(Self {
            state_dir,
            config,
            foreground,
            is_internal: !foreground,
            is_stored: true,
            database_url: None,
            ..defaults
        })
    }

    /// The same, for the cloud-controller's requests. They run in the services' environment.
    pub(super) fn for_node_change(state: &StateDir) -> anyhow::Result<Self> {
        Ok(Self { changes_nodes: true, ..Self::stored(state, false)? })
    }

    /// Whether `--only` allows the component.
    pub(super) fn allows(&self, component: &str) -> bool {
        let is_wanted = |name: &String| name == component || name == "kubelet" && component == "containerd";
        self.only.is_empty() || self.only.iter().any(is_wanted)
    }

    pub(super) fn selection(&self, spec: &Spec) -> Selection {
        let names = COMPONENTS.iter().map(|component| component.name);
        let components = names.filter(|name| self.allows(name) && !spec.is_disabled(name)).collect();
        Selection {
            components,
            is_complete: self.only.is_empty(),
            is_internal: self.is_internal,
            changes_nodes: self.changes_nodes,
        }
    }

    /// The specification in the file or the options. `existing` is the state directory of a cluster.
    pub(super) fn spec(&self, existing: Option<&StateDir>) -> anyhow::Result<Spec> {
        let stored = existing.map(StateDir::spec).transpose()?.map(Option::unwrap_or_default);
        // Until a first start has succeeded, the ranges can be corrected.
        let has_data = || existing.map(store_data::had_data).transpose().map(Option::unwrap_or_default);
        let Some(file) = &self.config else {
            let mut spec = absolute(self.to_spec(), Path::new("."))?;
            let previous = stored.clone().unwrap_or_default();
            // Its settings came from the cluster and from `join`, so there is no command line to repeat.
            let cluster = existing.map(StateDir::cluster).transpose()?.flatten().unwrap_or_default();
            if cluster.joined().is_some() && spec == Spec::default() {
                spec = previous.clone();
            } else if cluster.has_restored_spec && self.repeats_restored_spec() {
                spec = previous.clone();
                spec.nodes = self.nodes;
            }
            spec.zone = self.zone.clone().or(previous.zone);
            spec.api.names = if self.api_name.is_empty() { previous.api.names } else { self.api_name.clone() };
            // Only a file can specify them.
            spec.api.address = previous.api.address;
            spec.network.load_balancer_pool = previous.network.load_balancer_pool;
            let is_fixed = self.ip_family.is_none() || has_data()?;
            return spec.resolve(stored.as_ref().filter(|_| is_fixed));
        };
        let text = manifests::decode(&manifests::load(file)?);
        let read = || {
            let mut spec = absolute(Spec::parse(&text)?, file.parent().unwrap_or(Path::new(".")))?;
            spec.zone = spec.zone.or(stored.as_ref().and_then(|stored| stored.zone.clone()));
            spec.set = spec.set.into_iter().map(tilde::expand_setting).collect();
            let is_fixed = has_data()?;
            spec.resolve(stored.as_ref().filter(|_| is_fixed))
        };
        read().with_context(|| file.display().to_string())
    }

    /// Whether this is the command that `restore` prints, which specifies at most the number of nodes.
    pub(super) fn repeats_restored_spec(&self) -> bool {
        let mut spec = self.to_spec();
        spec.nodes = Spec::default().nodes;
        self.config.is_none() && self.only.is_empty() && spec == Spec::default()
    }

    fn to_spec(&self) -> Spec {
        let mut spec = Spec::default();
        (spec.nodes, spec.controllers, spec.store_members) = (self.nodes, self.controllers, self.store_members);
        (spec.api.port, spec.network.proxy_mode) = (self.api_port, self.proxy_mode);
        spec.network.ip_family = self.ip_family;
        spec.default_storage_class = !self.no_default_storage_class;
        (spec.metrics_server, spec.recorder) = (!self.no_metrics_server, !self.no_recorder);
        (spec.console, spec.components) = (!self.no_console, self.components.clone());
        (spec.otlp, spec.images) = (self.otlp.clone(), self.images.clone());
        spec.manifests.clone_from(&self.manifests);
        spec.gateway_api_crds.clone_from(&self.gateway_api_crds);
        (spec.ingress, spec.registry) = (self.ingress, self.registry);
        (spec.containerd, spec.set) = (self.containerd.clone(), self.set.clone());
        spec
    }
}

/// Resolves the specification's relative paths, so that it can be stored.
fn absolute(mut spec: Spec, base: &Path) -> anyhow::Result<Spec> {
    let resolve = |path: &Path| std::path::absolute(base.join(tilde::expand(path)));
    spec.images = spec.images.as_deref().map(resolve).transpose().context("images")?;
    spec.manifests = spec.manifests.as_deref().map(resolve).transpose().context("manifests")?;
    spec.gateway_api_crds = spec.gateway_api_crds.as_deref().map(resolve).transpose().context("gatewayApiCrds")?;
    if spec.containerd.registry_hosts.is_some() {
        let directories =
            spec.containerd.registry_directories().iter().map(|d| resolve(d)).collect::<Result<Vec<_>, _>>();
        spec.containerd.registry_hosts = Some(std::env::join_paths(directories?)?.into());
    }
    Ok(spec)
}

/// Parses options from a command line, for tests.
#[cfg(test)]
pub(crate) fn options(args: &[&str]) -> Options {
    #[derive(clap::Parser)]
    struct TestCli {
        #[command(flatten)]
        options: Options,
    }
    <TestCli as clap::Parser>::parse_from([&["up"][..], args].concat()).options
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kubelet_implies_containerd() {
        let components = |only: &str| options(&[only]).selection(&Spec::default()).components;
        assert_eq!(components("--only=kubelet,dns"), ["containerd", "kubelet", "dns"].into());
        assert_eq!(components("--only=containerd"), ["containerd"].into());
    }

    #[test]
    fn a_file_from_windows_is_read_and_its_paths_are_relative_to_it() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("cluster.yaml");
        let text = "\u{feff}version: 1\r\nnodes: 2\r\nimages: archives\r\n";
        std::fs::write(&file, Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes))).unwrap();
        let spec = options(&["--config", &file.to_string_lossy()]).spec(None).unwrap();
        assert_eq!((spec.nodes, spec.images), (2, Some(directory.path().join("archives"))));
    }

    #[test]
    fn a_run_without_the_file_keeps_the_ranges_and_names() {
        let directory = tempfile::tempdir().unwrap();
        let state = StateDir::open(directory.path()).unwrap();
        let text = "version: 1\ncontrollers: 2\napi: {names: [api.example]}\nnetwork: {podCIDR: 172.20.0.0/16}";
        let stored = Spec::parse(text).unwrap().resolve(None).unwrap();
        state.write_spec(&stored).unwrap();
        let spec = options(&[]).spec(Some(&state)).unwrap();
        assert_eq!((spec.controllers, spec.api, spec.network), (1, stored.api, stored.network));
    }
}
