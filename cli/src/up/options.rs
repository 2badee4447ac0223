//! The command line of `trireme up`.

use std::{collections::BTreeSet, path::PathBuf};

use crate::{
    node::Containerd,
    setting::Setting,
    shell,
    state::{STATE_DIR, StateDir},
};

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
    /// Start only these components (comma-separated).
    #[arg(long, value_name = "COMPONENTS", value_delimiter = ',', value_enum)]
    pub(crate) only: Vec<Component>,
    /// Number of nodes; 0 starts only the control plane and needs no root. Existing nodes are never removed.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u8).range(0..=100))]
    pub(crate) nodes: u8,
    /// Number of controller workers.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=16))]
    pub(crate) controllers: u8,
    /// Number of store members: 1, 3 or 5. Fixed when the cluster is created [default: 1].
    #[arg(long, value_name = "N", value_parser = parse_store_members)]
    pub(crate) store_members: Option<u8>,
    /// API server port [default: the previous port, else 6443, else a free port].
    #[arg(long, value_name = "PORT")]
    pub(crate) api_port: Option<u16>,
    /// OTLP/gRPC endpoint for traces, such as `http://127.0.0.1:4317`.
    #[arg(long, value_name = "URL", value_parser = parse_otlp_endpoint)]
    pub(crate) otlp: Option<String>,
    /// How the nodes' proxies implement Services. Changing it removes the other mode's rules.
    #[arg(long, value_name = "MODE", value_enum, default_value_t)]
    pub(crate) proxy_mode: trireme_proxy::Mode,
    /// Set a flag of a service, such as controllers.node-monitor-grace-period=20s. Repeatable.
    #[arg(long, value_name = "SERVICE.FLAG=VALUE")]
    pub(crate) set: Vec<Setting>,
    /// Do not apply ./examples or the built-in example to a new cluster.
    #[arg(long, conflicts_with = "examples")]
    pub(crate) no_examples: bool,
    /// Do not install the default StorageClass, local-path, and remove it if it was installed. Volumes are not
    /// affected.
    #[arg(long)]
    pub(crate) no_default_storage_class: bool,
    /// Do not run the built-in metrics server, and stop it if it is running.
    #[arg(long)]
    pub(crate) no_metrics_server: bool,
    /// Do not run the recorder, and stop it if it is running. The recorded history is kept.
    #[arg(long)]
    pub(crate) no_recorder: bool,
    /// Database of the recorder and the cloud-controller: postgres://USER:PASSWORD@HOST/DATABASE, or sqlite for files
    /// in the state directory [default: the previous choice, else sqlite].
    // Parsed later, because clap would print a value that it rejects.
    #[arg(long, value_name = "URL", env = "TRIREME_DATABASE_URL", hide_env_values = true)]
    pub(crate) database_url: Option<String>,
    /// Directory of image archives (*.tar, *.tar.gz) to import, in addition to the built-in images [default: images
    /// beside the binary's directory, such as target/images, if it exists].
    #[arg(long, value_name = "DIR")]
    pub(crate) images: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) containerd: Containerd,
    /// Apply the manifests in this directory or file. Without a value: ./examples if it exists, else the built-in
    /// example.
    #[arg(long, value_name = "PATH")]
    pub(crate) examples: Option<Option<PathBuf>>,
}

/// A component of the cluster that can be left out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub(crate) enum Component {
    /// The Raft store.
    Store,
    /// The NATS message bus.
    Nats,
    /// The API server.
    Apiserver,
    /// The controller workers.
    Controllers,
    /// The scheduler.
    Scheduler,
    /// containerd of every node, for an external kubelet.
    Containerd,
    /// containerd and the kubelet of every node.
    Kubelet,
    /// The service proxy of every node.
    Proxy,
    /// The pod network of every node.
    Network,
    /// The cluster's DNS.
    Dns,
    /// The volume provisioner of every node.
    LocalPath,
    /// The metrics server, for `kubectl top` and autoscaling.
    MetricsServer,
    /// The cloud controller manager, for LoadBalancer Services and the lifecycle of Nodes.
    CloudController,
    /// The recorder, for `trireme history` and `trireme audit`.
    Recorder,
}

impl Options {
    /// The components to start.
    pub(crate) fn components(&self) -> BTreeSet<Component> {
        use clap::ValueEnum as _;
        let requested = if self.only.is_empty() { Component::value_variants() } else { self.only.as_slice() };
        let mut components: BTreeSet<Component> = requested.iter().copied().collect();
        if components.contains(&Component::Kubelet) {
            components.insert(Component::Containerd);
        }
        if self.no_metrics_server {
            components.remove(&Component::MetricsServer);
        }
        if self.no_recorder {
            components.remove(&Component::Recorder);
        }
        components
    }
}

/// Validates a collector's URL early, since the services would reject it only after starting.
pub(crate) fn parse_otlp_endpoint(text: &str) -> Result<String, String> {
    let url: Option<http::Uri> = text.parse().ok();
    let is_valid = |url: &http::Uri| {
        matches!(url.scheme_str(), Some("http" | "https")) && url.host().is_some_and(|h| !h.is_empty())
    };
    match url.filter(is_valid) {
        Some(_) => Ok(text.to_owned()),
        None => Err("expected an http or https URL, such as http://127.0.0.1:4317".to_owned()),
    }
}

pub(crate) fn parse_store_members(text: &str) -> Result<u8, String> {
    match text.parse() {
        Ok(n @ (1 | 3 | 5)) => Ok(n),
        _ => Err("expected 1, 3 or 5".to_owned()),
    }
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
        let components = |only: &str| options(&[only]).components();
        assert_eq!(
            components("--only=kubelet,dns"),
            [Component::Containerd, Component::Kubelet, Component::Dns].into()
        );
        assert_eq!(components("--only=containerd"), [Component::Containerd].into());
    }

    #[test]
    fn the_collector_url_is_validated() {
        for url in ["http://127.0.0.1:4317", "https://collector.example/otlp", "http://[::1]:4317"] {
            assert_eq!(parse_otlp_endpoint(url).as_deref(), Ok(url));
        }
        for text in ["notaurl", "127.0.0.1:4317", "grpc://127.0.0.1:4317", "http://", "", "/x"] {
            assert!(parse_otlp_endpoint(text).is_err(), "{text}");
        }
    }
}
