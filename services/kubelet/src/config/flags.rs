//! The command line.

use super::ResourceFlags;
use clap::Parser;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;
use trireme_client::ClientArgs;
use trireme_service::CommonArgs;
use trireme_service::args::parse_duration;

/// Flags of the kubelet: upstream's names and defaults.
#[derive(Debug, Clone, Parser)]
#[command(name = "trireme-kubelet", version, about = "Runs the Pods of a node over CRI v1")]
pub struct Flags {
    #[command(flatten)]
    #[allow(missing_docs)]
    pub common: CommonArgs,
    #[command(flatten)]
    #[allow(missing_docs)]
    pub client: ClientArgs,
    /// Kubeconfig with which a new node requests its client certificate; the result is written to --kubeconfig
    #[arg(long, value_name = "FILE")]
    pub bootstrap_kubeconfig: Option<PathBuf>,
    /// Renew the client certificate through the API server before it expires [default: false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub rotate_certificates: Option<bool>,
    /// Request the serving certificate from the API server, and renew it; the requests need approval [default: false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub rotate_server_certificates: Option<bool>,
    /// Socket of the container runtime
    #[arg(long, value_name = "ENDPOINT")]
    pub container_runtime_endpoint: Option<String>,
    /// Name of the node; defaults to the hostname
    #[arg(long, value_name = "NAME")]
    pub hostname_override: Option<String>,
    /// IP address of the node, or one of each family (comma-separated); defaults to that of the interface with the default route
    #[arg(long, value_name = "IP")]
    pub node_ip: Option<String>,
    /// Labels to register the node with
    #[arg(long, value_name = "K=V,…", value_delimiter = ',')]
    pub node_labels: Vec<String>,
    /// Taints to register the node with, as key=value:effect
    #[arg(long, value_name = "TAINT,…", value_delimiter = ',')]
    pub register_with_taints: Vec<String>,
    /// If set to external, the node registers with a taint that the cloud controller manager removes
    #[arg(long, value_name = "NAME", value_parser = ["external", ""], hide_possible_values = true)]
    pub cloud_provider: Option<String>,
    /// The cloud provider's ID of the node
    #[arg(long, value_name = "ID")]
    pub provider_id: Option<String>,
    /// Directory of Pods and their volumes
    #[arg(long, value_name = "DIR", default_value = "/var/lib/kubelet")]
    pub root_dir: PathBuf,
    /// Directory that holds the volumes of the built-in local-path provisioner; without it they cannot be mounted
    #[arg(long, value_name = "DIR")]
    pub local_path_dir: Option<PathBuf>,
    /// Directory of container logs [default: /var/log/pods]
    #[arg(long, value_name = "DIR")]
    pub pod_log_dir: Option<PathBuf>,
    /// Directory or file of static Pod manifests
    #[arg(long, value_name = "PATH")]
    pub pod_manifest_path: Option<PathBuf>,
    /// Parent of the Pods' cgroups [default: /]
    #[arg(long, value_name = "PATH")]
    pub cgroup_root: Option<String>,
    /// cgroupfs or systemd; used only if the runtime does not report its own [default: cgroupfs]
    #[arg(long, value_name = "NAME")]
    pub cgroup_driver: Option<String>,
    /// Address of the HTTPS server [default: 0.0.0.0]
    #[arg(long, value_name = "IP")]
    pub address: Option<String>,
    /// Port of the HTTPS server [default: 10250]
    #[arg(long, value_name = "PORT")]
    pub port: Option<u16>,
    /// Port of the unauthenticated /healthz endpoint; 0 disables it [default: 10248]
    #[arg(long, value_name = "PORT")]
    pub healthz_port: Option<u16>,
    /// Address of the unauthenticated /healthz endpoint [default: 127.0.0.1]
    #[arg(long, value_name = "IP")]
    pub healthz_bind_address: Option<IpAddr>,
    /// Serving certificate; without it, a self-signed one is generated
    #[arg(long, value_name = "FILE")]
    pub tls_cert_file: Option<PathBuf>,
    /// Private key of the serving certificate
    #[arg(long, value_name = "FILE")]
    pub tls_private_key_file: Option<PathBuf>,
    /// CA bundle for client certificates
    #[arg(long, value_name = "FILE")]
    pub client_ca_file: Option<PathBuf>,
    /// IP addresses of the cluster DNS servers
    #[arg(long, value_name = "IP,…", value_delimiter = ',')]
    pub cluster_dns: Vec<String>,
    /// Domain of the cluster
    #[arg(long, value_name = "DOMAIN")]
    pub cluster_domain: Option<String>,
    /// Resolver configuration of the node
    #[arg(long, value_name = "FILE")]
    pub resolv_conf: Option<PathBuf>,
    /// How often the Node's status is computed [default: 10s]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub node_status_update_frequency: Option<Duration>,
    /// Duration of the node's Lease, which is renewed every quarter of this duration [default: 40]
    #[arg(long, value_name = "SECONDS")]
    pub node_lease_duration_seconds: Option<i32>,
    /// Maximum number of Pods [default: 110]
    #[arg(long, value_name = "N")]
    pub max_pods: Option<i64>,
    /// Thresholds that evict Pods immediately; empty for none [default: memory.available<100Mi, nodefs.available<10%,
    /// nodefs.inodesFree<5%, imagefs.available<15%, imagefs.inodesFree<5%]
    #[arg(long, value_name = "SIGNAL<AMOUNT,…")]
    pub eviction_hard: Option<String>,
    #[command(flatten)]
    #[allow(missing_docs)]
    pub resources: ResourceFlags,
    /// OOM score adjustment of the kubelet's process [default: -999]
    #[arg(long, value_name = "SCORE", allow_negative_numbers = true)]
    pub oom_score_adj: Option<i32>,
    /// How long a pressure condition remains after the pressure ends [default: 5m]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub eviction_pressure_transition_period: Option<Duration>,
    /// Sysctls (or prefixes that end in *) that Pods may set besides the safe ones
    #[arg(long, value_name = "NAME,…", value_delimiter = ',')]
    pub allowed_unsafe_sysctls: Vec<String>,
    /// Maximum age of a change for a Pod sync to join its trace
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = parse_duration)]
    pub trace_window: Duration,
    /// A sandbox image to exempt from garbage collection; the runtime chooses the one that it uses
    #[arg(long, value_name = "IMAGE", hide = true)]
    pub pod_infra_container_image: Option<String>,
    /// Accepted for compatibility; FlexVolume is not supported
    #[arg(long, value_name = "DIR", hide = true)]
    pub volume_plugin_dir: Option<PathBuf>,
}
