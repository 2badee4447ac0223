//! The command line.

use super::field_flags::FieldFlags;
use super::resources::ResourceFlags;
use crate::host_paths::Mapping;
use clap::Parser;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;
use trireme_client::ClientArgs;
use trireme_machinery::quantity::Quantity;
use trireme_service::CommonArgs;
use trireme_service::args::parse_duration;

/// Flags of the kubelet: upstream's names and defaults.
#[derive(Debug, Clone, Parser)]
#[command(name = "trireme-kubelet", version, about = "Runs the Pods of a node over CRI v1")]
pub struct Flags {
    #[command(flatten)]
    pub(crate) common: CommonArgs,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
    /// Kubeconfig with which a new node requests its client certificate; the result is written to --kubeconfig
    #[arg(long, value_name = "FILE")]
    pub(crate) bootstrap_kubeconfig: Option<PathBuf>,
    /// Renew the client certificate through the API server before it expires [default: false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) rotate_certificates: Option<bool>,
    /// Request the serving certificate from the API server, and renew it; the requests need approval [default: false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) rotate_server_certificates: Option<bool>,
    /// Socket of the container runtime
    #[arg(long, value_name = "ENDPOINT")]
    pub(crate) container_runtime_endpoint: Option<String>,
    /// Name of the node; defaults to the hostname
    #[arg(long, value_name = "NAME")]
    pub(crate) hostname_override: Option<String>,
    /// IP address of the node, or one of each family (comma-separated); defaults to that of the interface with the default route
    #[arg(long, value_name = "IP")]
    pub(crate) node_ip: Option<String>,
    /// Labels to register the node with
    #[arg(long, value_name = "K=V,…", value_delimiter = ',')]
    pub(crate) node_labels: Vec<String>,
    /// Taints to register the node with, as key=value:effect
    #[arg(long, value_name = "TAINT,…", value_delimiter = ',')]
    pub(crate) register_with_taints: Vec<String>,
    /// If set to external, the node registers with a taint that the cloud controller manager removes
    #[arg(long, value_name = "NAME", value_parser = ["external", ""], hide_possible_values = true)]
    pub(crate) cloud_provider: Option<String>,
    /// The cloud provider's ID of the node
    #[arg(long, value_name = "ID")]
    pub(crate) provider_id: Option<String>,
    /// Directory of Pods and their volumes
    #[arg(long, value_name = "DIR", default_value = "/var/lib/kubelet")]
    pub(crate) root_dir: PathBuf,
    /// Directory that holds the volumes of the built-in local-path provisioner; without it they cannot be mounted
    #[arg(long, value_name = "DIR")]
    pub(crate) local_path_dir: Option<PathBuf>,
    /// Directory of container logs [default: /var/log/pods]
    #[arg(long, value_name = "DIR")]
    pub(crate) pod_log_dir: Option<PathBuf>,
    /// Directory or file of static Pod manifests
    #[arg(long, value_name = "PATH")]
    pub(crate) pod_manifest_path: Option<PathBuf>,
    /// Parent of the Pods' cgroups [default: /]
    #[arg(long, value_name = "PATH")]
    pub(crate) cgroup_root: Option<String>,
    /// cgroupfs or systemd; used only if the runtime does not report its own [default: cgroupfs]
    #[arg(long, value_name = "NAME")]
    pub(crate) cgroup_driver: Option<String>,
    /// Address of the HTTPS server [default: 0.0.0.0]
    #[arg(long, value_name = "IP")]
    pub(crate) address: Option<String>,
    /// Port of the HTTPS server [default: 10250]
    #[arg(long, value_name = "PORT")]
    pub(crate) port: Option<u16>,
    /// Port of the unauthenticated /healthz endpoint; 0 disables it [default: 10248]
    #[arg(long, value_name = "PORT")]
    pub(crate) healthz_port: Option<u16>,
    /// Address of the unauthenticated /healthz endpoint [default: 127.0.0.1]
    #[arg(long, value_name = "IP")]
    pub(crate) healthz_bind_address: Option<IpAddr>,
    /// Serving certificate; without it, a self-signed one is generated
    #[arg(long, value_name = "FILE")]
    pub(crate) tls_cert_file: Option<PathBuf>,
    /// Private key of the serving certificate
    #[arg(long, value_name = "FILE")]
    pub(crate) tls_private_key_file: Option<PathBuf>,
    /// CA bundle for client certificates
    #[arg(long, value_name = "FILE")]
    pub(crate) client_ca_file: Option<PathBuf>,
    /// IP addresses of the cluster DNS servers
    #[arg(long, value_name = "IP,…", value_delimiter = ',')]
    pub(crate) cluster_dns: Vec<String>,
    /// Domain of the cluster
    #[arg(long, value_name = "DOMAIN")]
    pub(crate) cluster_domain: Option<String>,
    /// Resolver configuration of the node
    #[arg(long, value_name = "FILE")]
    pub(crate) resolv_conf: Option<PathBuf>,
    /// How often the Node's status is computed [default: 10s]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub(crate) node_status_update_frequency: Option<Duration>,
    /// Duration of the node's Lease, which is renewed every quarter of this duration [default: 40]
    #[arg(long, value_name = "SECONDS")]
    pub(crate) node_lease_duration_seconds: Option<i32>,
    /// Maximum number of Pods [default: 110]
    #[arg(long, value_name = "N")]
    pub(crate) max_pods: Option<i64>,
    /// Thresholds that evict Pods immediately; empty for none [default: memory.available<100Mi, nodefs.available<10%,
    /// nodefs.inodesFree<5%, imagefs.available<15%, imagefs.inodesFree<5%]
    #[arg(long, value_name = "SIGNAL<AMOUNT,…")]
    pub(crate) eviction_hard: Option<String>,
    #[command(flatten)]
    pub(crate) resources: ResourceFlags,
    /// OOM score adjustment of the kubelet's process [default: -999]
    #[arg(long, value_name = "SCORE", allow_negative_numbers = true)]
    pub(crate) oom_score_adj: Option<i32>,
    /// How long a pressure condition remains after the pressure ends [default: 5m]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub(crate) eviction_pressure_transition_period: Option<Duration>,
    /// Sysctls (or prefixes that end in *) that Pods may set besides the safe ones
    #[arg(long, value_name = "NAME,…", value_delimiter = ',')]
    pub(crate) allowed_unsafe_sysctls: Vec<String>,
    /// Maximum age of a change for a Pod sync to join its trace
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = parse_duration)]
    pub(crate) trace_window: Duration,
    /// A sandbox image to exempt from garbage collection; the runtime chooses the one that it uses
    #[arg(long, value_name = "IMAGE", hide = true)]
    pub(crate) pod_infra_container_image: Option<String>,
    /// Accepted for compatibility; FlexVolume is not supported
    #[arg(long, value_name = "DIR", hide = true)]
    pub(crate) volume_plugin_dir: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) field_flags: FieldFlags,
    /// Binary, then each argument, of the command that handles the control plane's requests to this machine's agent
    #[arg(long, value_name = "WORD")]
    pub(crate) agent_command: Vec<String>,
    /// Where this node has a standard path that hostPath volumes name, such as /var/log/pods=/srv/logs. Repeatable
    #[arg(long, value_name = "STANDARD=ACTUAL")]
    pub(crate) host_path: Vec<Mapping>,
    /// Docker configuration with registry logins for all Pods, besides the config.json in --root-dir. It may be absent
    #[arg(long, value_name = "FILE")]
    pub(crate) docker_config: Option<PathBuf>,
    /// Offer Pods at most this much cpu or memory, and reserve the rest of the machine. Repeatable
    #[arg(long, value_name = "RESOURCE=AMOUNT", value_parser = parse_allocatable)]
    pub(crate) allocatable: Vec<(String, Quantity)>,
    /// Suffix of the name of the nftables table that protects the node's loopback addresses
    #[arg(long, value_name = "SUFFIX", default_value = "", hide_default_value = true, value_parser = parse_suffix)]
    pub(crate) table_suffix: String,
}

fn parse_suffix(text: &str) -> Result<String, &'static str> {
    let is_valid = text.len() <= 64 && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    is_valid.then(|| text.to_owned()).ok_or("expected at most 64 letters, digits and hyphens")
}

fn parse_allocatable(text: &str) -> Result<(String, Quantity), &'static str> {
    let pair = text.split_once('=').filter(|(resource, _)| matches!(*resource, "cpu" | "memory"));
    let pair = pair.and_then(|(resource, amount)| Some((resource.to_owned(), Quantity::parse(amount).ok()?)));
    pair.filter(|(_, amount)| amount.milli_value() > 0)
        .ok_or("expected cpu or memory and an amount, such as memory=4Gi")
}
