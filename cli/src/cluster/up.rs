//! `trireme up`: turns the options into a specification, and starts the cluster or changes it.

mod given;

use std::{
    num::NonZeroU16,
    path::{Path, PathBuf},
    time::Instant,
};

use anyhow::{anyhow, ensure};
use clap::builder::{PossibleValue, PossibleValuesParser};
use trireme_cluster::{
    COMPONENTS, Replacements, Setting, Spec,
    containerd::Containerd,
    spec::{IpFamily, ProxyMode, parse_otlp_endpoint, parse_store_members, parse_zone},
};
use trireme_lifecycle::{
    converge::{self, Backend, Selection, Target, previous_options},
    specification,
};
use trireme_machine::{
    host, multicall,
    state::{LocalCluster, STATE_DIR, StateDir, lock},
    tilde,
};

use self::given::Given;
use crate::{
    rootless,
    ui::{
        names,
        state_dir::{self, StateDirArg},
        sudo,
    },
    up::{
        self, Launch,
        addons::Addons,
        docker_login::DockerLogin,
        examples::{self, Examples},
        named, without_root,
    },
};

/// The command line.
#[derive(clap::Args)]
pub(crate) struct Options {
    // This field is first, because parsing the others takes their values out of the matches.
    #[command(flatten)]
    given: Given,
    /// Directory for the cluster's data, certificates and logs.
    #[arg(long, value_name = "DIR", default_value = STATE_DIR, value_hint = clap::ValueHint::DirPath)]
    state_dir: StateDirArg,
    /// Read the cluster's specification from this YAML or JSON file, instead of the options that it covers.
    #[arg(long, value_name = "FILE", conflicts_with_all = given::spec_options())]
    config: Option<PathBuf>,
    /// Keep every option of the previous `up` that this one omits. A named cluster does so if it gets no other option.
    #[arg(long, conflicts_with = "config")]
    keep_options: bool,
    /// Supervise the cluster in this process, and stop it on SIGTERM or SIGINT.
    #[arg(long)]
    foreground: bool,
    /// Start only these components (comma-separated).
    #[arg(long, value_name = "COMPONENTS", value_delimiter = ',', value_parser = component_names())]
    only: Vec<String>,
    /// Number of nodes; 0 starts only the control plane. Existing nodes are never removed.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u8).range(0..=100))]
    nodes: u8,
    /// Simulate this many nodes instead, whose Pods become Ready without running. It needs no privilege and no package.
    /// The cluster never gets real nodes [default: 1 without a value, else the previous number].
    #[arg(long, value_name = "N", num_args = 0..=1, default_missing_value = "1", conflicts_with = "nodes")]
    #[arg(value_parser = clap::value_parser!(u8).range(1..=100))]
    simulated_nodes: Option<u8>,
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
    /// TCP ports of this host's loopback interface that Pods reach at host.trireme.internal (comma-separated).
    #[arg(long, value_name = "PORTS", value_delimiter = ',')]
    loopback_ports: Vec<NonZeroU16>,
    /// Set a flag of a service, such as controllers.node-monitor-grace-period=20s. Repeatable.
    #[arg(long, value_name = "SERVICE.FLAG=VALUE", value_parser = tilde::parse_setting)]
    set: Vec<Setting>,
    /// Do not apply ./examples or the built-in example to a new cluster.
    #[arg(long, conflicts_with = "examples")]
    no_examples: bool,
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
    database_url: Option<String>,
    /// Directory of image archives (*.tar, *.tar.gz) to import, in addition to the built-in images [default: images
    /// beside the binary's directory, such as target/images, if it exists].
    #[arg(long, value_name = "DIR")]
    images: Option<PathBuf>,
    /// Let every Pod pull with your own registry logins, from Docker's configuration and credential helpers.
    #[arg(long)]
    docker_login: bool,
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
    examples: Option<Option<PathBuf>>,
}

fn component_names() -> PossibleValuesParser {
    let values =
        COMPONENTS.iter().filter_map(|component| Some(PossibleValue::new(component.name).help(component.about?)));
    PossibleValuesParser::new(values)
}

enum Start {
    Here(Box<Launch>),
    WithoutRoot(Box<Spec>, Selection, DockerLogin),
}

/// Brings a cluster up.
pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    state_dir::check_access(options.state_dir.path())?;
    let launch = match prepare(options) {
        Ok(Start::Here(launch)) => Ok(*launch),
        Ok(Start::WithoutRoot(spec, selection, login)) => {
            return without_root::start(&options.state_dir, &spec, &selection, &login, options.foreground);
        }
        Err(error) => Err(error),
    };
    // Without root, the process outside the namespaces stays in the foreground.
    let result = match options.foreground && !host::rootless::is_inside() {
        true => up::serve(options.state_dir.path(), launch),
        false => launch.and_then(|launch| launch.run()),
    };
    result.map_err(|error| match still_running_hint(options.state_dir.path()) {
        Some(hint) => anyhow!("{error:#}\n{hint}"),
        None => error,
    })
}

/// Everything before the processes start. Invalid options leave no state directory behind.
fn prepare(options: &Options) -> anyhow::Result<Start> {
    let started = Instant::now();
    let existing = StateDir::existing(options.state_dir.path());
    existing.as_ref().map_or(Ok(()), converge::check_directory)?;
    existing.as_ref().map_or(Ok(()), rootless::check_user)?;
    named::check(options.state_dir.path())?;
    let database = options.database_url.as_deref().map(Backend::parse).transpose()?;
    let stored = existing.as_ref().map(StateDir::cluster).transpose()?.flatten();
    let machine = if stored.is_some() { existing.as_ref() } else { None };
    // The agent may be changing the specification that this one is based on.
    let early_lock = machine.map(|state| lock::acquire(state.root())).transpose()?;
    let (spec, kept) = specification::keep_changes(machine, options.spec(machine)?)?;
    let selection = Selection::new(&options.only, &spec);
    let login = DockerLogin::read(&spec, &selection)?;
    if without_root::is_needed(existing.as_ref(), stored.as_ref(), &spec, &selection) {
        let can_read_twice = options.config.as_ref().is_none_or(|file| file.is_file());
        ensure!(can_read_twice, "without root, --config must be a regular file");
        return Ok(Start::WithoutRoot(Box::new(spec), selection, login));
    }
    let mut target = Target::new(existing.as_ref(), spec, selection)?;
    target.database = database;
    let is_complete = target.selection.is_complete;
    let examples = options.load_examples(&target, stored.as_ref())?;
    let addons = Addons::load(&target, stored.as_ref())?;

    options.state_dir.prepare(false)?;
    let state = StateDir::open(options.state_dir.path())?;
    let lock = early_lock.map_or_else(|| lock::acquire(state.root()), Ok)?;
    let screen = up::announce(&state);
    let progress = screen.progress();
    if is_complete {
        previous_options::check(&state, &target.spec)?.iter().chain(&kept.note()).for_each(|line| progress.line(line));
    }
    let previous = state.spec()?.unwrap_or_default();
    if stored.is_none() && names::of(state.root()).is_some() && !state.is_rootless() {
        // Two named clusters must not both remember the default port.
        multicall::link(state.root())?;
        converge::reserve_host_ports(&state, &target.spec, false)?;
    }
    let mut startup = target.prepare(&state, &progress, |cluster| addons.check(&state, cluster))?;
    login.store(&state)?;
    state_dir::hand_over(&state)?;
    named::select_context(&state, &progress);
    if is_complete {
        kept.save(&state)?;
    }
    if is_complete && startup.cluster.has_restored_spec && !options.repeats_restored_spec() {
        previous_options::compare(&previous, &startup.spec).iter().for_each(|warning| progress.line(warning));
        startup.cluster.has_restored_spec = false;
        state.write_cluster(&startup.cluster)?;
    }
    Ok(Start::Here(Box::new(Launch { startup, lock, addons, examples, screen, started })))
}

/// Describes what a failed `up` left running, and how to stop it.
fn still_running_hint(directory: &Path) -> Option<String> {
    let state = StateDir::existing(directory).filter(|state| !state.is_joined_node())?;
    let count = state.processes().running().ok().map(|running| running.len()).filter(|count| *count > 0)?;
    let (subject, pronoun) = if count == 1 { ("process is", "it") } else { ("processes are", "them") };
    Some(format!(
        "{count} {subject} still running; stop {pronoun} with `{}trireme down{}`",
        sudo::prefix(),
        state_dir::flag(&state)
    ))
}

impl Options {
    fn load_examples(&self, target: &Target, stored: Option<&LocalCluster>) -> anyhow::Result<Examples> {
        let has_api = target.selection.has("apiserver");
        ensure!(self.examples.is_none() || has_api, "--examples needs the API server; add it to --only");
        let is_new = !stored.is_some_and(|stored| stored.was_up || stored.member.is_some());
        let has_nodes = target.nodes > 0 || target.spec.simulated_nodes > 0;
        let can_run = target.selection.is_complete && has_nodes && target.spec.components.can_run_examples();
        examples::load(self.examples.as_ref(), is_new && can_run && !self.no_examples)
    }

    /// The specification in the file or the options. `existing` is the state directory of a cluster.
    fn spec(&self, existing: Option<&StateDir>) -> anyhow::Result<Spec> {
        if let Some(file) = &self.config {
            return specification::read_file(file, existing);
        }
        let stored = existing.map(StateDir::spec).transpose()?.map(Option::unwrap_or_default);
        // Until a first start has succeeded, the ranges can be corrected.
        let has_data = || existing.map(converge::had_data).transpose().map(Option::unwrap_or_default);
        let mut spec = specification::absolute(self.to_spec(), Path::new("."))?;
        let previous = stored.clone().unwrap_or_default();
        // Its settings came from the cluster and from `join`, so there is no command line to repeat.
        let cluster = existing.map(StateDir::cluster).transpose()?.flatten().unwrap_or_default();
        if cluster.joined().is_some() && spec == Spec::default() {
            spec = previous.clone();
        } else if cluster.has_restored_spec && self.repeats_restored_spec() {
            spec = previous.clone();
            spec.nodes = self.nodes;
        } else if stored.is_some() && self.keeps_options() {
            spec = self.given.apply(&self.kept_part_of(&previous), &spec)?;
        }

        // Like real nodes, simulated ones stay. `resolve` rejects real nodes that were asked for beside them.
        if self.simulated_nodes.is_none() {
            spec.simulated_nodes = previous.simulated_nodes;
        }
        if spec.simulated_nodes > 0 && !self.given.has("nodes") {
            spec.nodes = 0;
        }

        spec.zone = self.zone.clone().or(previous.zone);
        spec.api.names = if self.api_name.is_empty() { previous.api.names } else { self.api_name.clone() };
        // Only a file can specify them.
        spec.api.address = previous.api.address;
        spec.network.load_balancer_pool = previous.network.load_balancer_pool;
        let has_ranges = previous.network.pod_cidr.is_some();
        let is_fixed = has_ranges && self.ip_family.is_none() || has_data()?;
        converge::resolve_ranges(spec, if is_fixed { stored.as_ref() } else { None })
    }

    /// Whether omitted options keep their previous values. For a state directory they return to their defaults.
    fn keeps_options(&self) -> bool {
        self.keep_options || self.given.is_empty() && names::of(self.state_dir.path()).is_some()
    }

    /// With `--only`, the earlier settings of other services are left out, because they would be rejected.
    fn kept_part_of(&self, previous: &Spec) -> Spec {
        let selection = Selection::new(&self.only, previous);
        let mut kept = previous.clone();
        kept.set.retain(|setting| selection.is_complete || selection.has(&setting.service));
        kept
    }

    /// Whether this is the command that `restore` prints, which specifies at most the number of nodes.
    fn repeats_restored_spec(&self) -> bool {
        let mut spec = self.to_spec();
        spec.nodes = Spec::default().nodes;
        self.config.is_none() && self.only.is_empty() && spec == Spec::default()
    }

    fn to_spec(&self) -> Spec {
        let mut spec = Spec::default();
        (spec.nodes, spec.controllers, spec.store_members) = (self.nodes, self.controllers, self.store_members);
        spec.simulated_nodes = self.simulated_nodes.unwrap_or_default();
        (spec.api.port, spec.network.proxy_mode) = (self.api_port, self.proxy_mode);
        spec.network.ip_family = self.ip_family;
        spec.network.loopback_ports.clone_from(&self.loopback_ports);
        spec.default_storage_class = !self.no_default_storage_class;
        (spec.metrics_server, spec.recorder) = (!self.no_metrics_server, !self.no_recorder);
        (spec.console, spec.components) = (!self.no_console, self.components.clone());
        (spec.otlp, spec.images) = (self.otlp.clone(), self.images.clone());
        spec.docker_login = self.docker_login;
        spec.manifests.clone_from(&self.manifests);
        spec.gateway_api_crds.clone_from(&self.gateway_api_crds);
        (spec.ingress, spec.registry) = (self.ingress, self.registry);
        (spec.containerd, spec.set) = (self.containerd.clone(), self.set.clone());
        spec
    }
}

/// Parses options from a command line, for tests.
#[cfg(test)]
fn options(args: &[&str]) -> Options {
    #[derive(clap::Parser)]
    struct TestCli {
        #[command(flatten)]
        options: Options,
    }
    <TestCli as clap::Parser>::parse_from([&["up"][..], args].concat()).options
}

#[cfg(test)]
mod tests {
    use trireme_cluster::{Process, ReadinessCheck};

    use super::*;

    #[test]
    fn a_failed_up_reports_running_processes() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().join("my state");
        assert_eq!(still_running_hint(&root), None);
        let state = StateDir::open(&root).unwrap();
        assert_eq!(still_running_hint(&root), None);
        for (name, expected) in [("a", "1 process is still running; "), ("b", "2 processes are still running; ")] {
            state.processes().start(&Process::new(name, "/bin/sleep", &["600"], ReadinessCheck::Tcp(1))).unwrap();
            let hint = still_running_hint(&root).unwrap();
            assert!(
                hint.starts_with(expected) && hint.contains(&format!("--state-dir '{}'", root.display())),
                "{hint}"
            );
        }
        state.processes().stop_orphans().unwrap();
        assert_eq!(still_running_hint(&root), None);
    }

    #[test]
    fn examples_need_the_api_server() {
        let load = |arguments: &[&str]| {
            let options = options(arguments);
            let selection = Selection::new(&options.only, &Spec::default());
            let target = Target::new(None, Spec::parse("{version: 1, nodes: 0}")?, selection)?;
            options.load_examples(&target, None).map(drop)
        };
        assert!(load(&["--examples", "--only=store"]).unwrap_err().to_string().contains("needs the API server"));
        load(&["--examples"]).unwrap();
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

    /// Every option that is a field of the specification, except for the number of nodes.
    const ALL_OPTIONS: &str = "--zone=a --controllers=2 --store-members=3 --api-port=7443 --api-name=api.example \
        --otlp=http://127.0.0.1:4317 --ip-family=dual --proxy-mode=iptables --set=dns.v=2 --no-default-storage-class \
        --no-metrics-server --no-recorder --no-console --docker-login --images=/images --manifests=/manifests --ingress \
        --gateway-api-crds=/crds --registry --registry-hosts=/hosts --runtime-handler=kata=io.containerd.kata.v2 \
        --cgroup-driver=systemd --disable=dns --container-runtime-endpoint=/run/crio.sock --cloud-provider=external \
        --loopback-ports=5432";

    /// The specification of an `up` that follows another.
    fn after(first: &str, second: &str) -> anyhow::Result<Spec> {
        let directory = tempfile::tempdir()?;
        let state = StateDir::open(directory.path())?;
        state.write_spec(&options(&Vec::from_iter(first.split_whitespace())).spec(None)?)?;
        options(&Vec::from_iter(second.split_whitespace())).spec(Some(&state))
    }

    #[test]
    fn every_option_can_be_kept_and_changed() {
        let all = options(&Vec::from_iter(ALL_OPTIONS.split_whitespace()));
        let omitted = Vec::from_iter(given::spec_options().filter(|option| !all.given.has(option)));
        assert_eq!(omitted, ["nodes", "simulated_nodes"]);

        let spec = all.spec(None).unwrap();
        assert_eq!(after(ALL_OPTIONS, "--keep-options").unwrap(), spec);
        assert_eq!(all.given.apply(&Spec::default(), &all.to_spec()).unwrap(), all.to_spec());

        let changed = after(ALL_OPTIONS, "--keep-options --controllers=1 --set=kubelet.max-pods=50").unwrap();
        assert_eq!((changed.controllers, changed.registry, changed.set.len()), (1, Some(5000), 2));
    }

    #[test]
    fn only_a_named_cluster_keeps_its_options_by_itself() {
        let named = format!("--state-dir={}", names::parent().unwrap().join("dev").display());
        assert_eq!(after("--registry", &named).unwrap().registry, Some(5000));
        assert_eq!(after("--registry", &format!("{named} --nodes=1")).unwrap().registry, None);
        assert_eq!(after("--registry", "").unwrap().registry, None);

        let partial = after("--set=store.v=2 --set=dns.v=2", &format!("{named} --only=store")).unwrap();
        assert_eq!((partial.setting("store", "v"), partial.setting("dns", "v")), (Some("2"), None));
    }

    #[test]
    fn simulated_nodes_stay_and_are_never_mixed_with_real_ones() {
        for (second, count) in [("", 2), ("--nodes=0", 2), ("--controllers=2", 2), ("--simulated-nodes=3", 3)] {
            let spec = after("--simulated-nodes=2", second).unwrap();
            assert_eq!((spec.nodes, spec.simulated_nodes), (0, count), "{second}");
        }
        assert!(after("--simulated-nodes", "--nodes=1").unwrap_err().to_string().contains("has simulated nodes"));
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
