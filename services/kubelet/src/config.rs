//! The kubelet's configuration. Flags override the KubeletConfiguration file, which overrides the defaults.

mod field_flags;
mod fields;
mod file;
mod flags;
#[cfg(test)]
mod kubeadm;
mod resources;
#[cfg(test)]
mod tests;

pub use flags::Flags;
pub(crate) use resources::{EvictionPolicy, ImageGcPolicy};

use crate::cgroup::{self, CgroupPolicy, Driver};
use crate::error::{Error, Result};
use crate::host_paths::HostPaths;
use crate::model::backoff;
use crate::pod::images::records::Verification;
use crate::thresholds::Thresholds;
use file::{File, duration};
use resources::Settings;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::time::Duration;
use trireme_client::ClientArgs;
use trireme_machinery::quantity::Quantity;

const POD_LOG_DIR: &str = "/var/log/pods";
const LOG_LINK_DIR: &str = "/var/log/containers";
const TAINT_EFFECTS: [&str; 3] = ["NoSchedule", "PreferNoSchedule", "NoExecute"];

/// The resolved configuration.
#[derive(Debug, Clone)]
pub(crate) struct Config {
    /// The API server, if there is one.
    pub(crate) client: ClientArgs,
    /// The credentials with which a new node requests its certificate.
    pub(crate) bootstrap_kubeconfig: Option<PathBuf>,
    /// Socket of the runtime.
    pub(crate) runtime_endpoint: String,
    /// Name of the node.
    pub(crate) node_name: String,
    /// Address of the node, if it was specified.
    pub(crate) node_ip: Option<String>,
    /// Labels to register with.
    pub(crate) node_labels: BTreeMap<String, String>,
    /// Taints to register with: key, value, effect.
    pub(crate) taints: Vec<(String, String, String)>,
    /// Whether a cloud controller manager initializes the node.
    pub(crate) external_cloud_provider: bool,
    /// The cloud provider's ID of the node.
    pub(crate) provider_id: Option<String>,
    /// Directory of Pods and their volumes.
    pub(crate) root_dir: PathBuf,
    /// A Docker configuration with registry logins for all Pods, besides the one in the root directory.
    pub(crate) docker_config: Option<PathBuf>,
    /// Directory of local-path volumes.
    pub(crate) local_path_dir: Option<PathBuf>,
    /// Directory of container logs.
    pub(crate) pod_log_dir: PathBuf,
    /// Directory of links to logs for log collectors; set only if Pods find the logs in their default directory.
    pub(crate) container_log_links: Option<PathBuf>,
    /// The directory or file of static Pod manifests.
    pub(crate) manifests: Option<PathBuf>,
    /// Parent of all cgroups.
    pub(crate) cgroup_root: String,
    /// The cgroup driver, for a runtime that does not report its own.
    pub(crate) cgroup_driver: Option<Driver>,
    /// Address of the HTTPS server.
    pub(crate) address: String,
    /// Port of the HTTPS server.
    pub(crate) port: u16,
    /// Address of the unauthenticated `/healthz`; port 0 disables it.
    pub(crate) healthz: (IpAddr, u16),
    /// Certificate and key to serve with.
    pub(crate) tls: Option<(PathBuf, PathBuf)>,
    /// The CA of client certificates.
    pub(crate) client_ca: Option<PathBuf>,
    /// The addresses of the cluster DNS servers.
    pub(crate) cluster_dns: Vec<String>,
    /// The cluster's domain.
    pub(crate) cluster_domain: String,
    /// The path of the node's resolv.conf.
    pub(crate) resolv_conf: PathBuf,
    /// How often the Node's status is computed.
    pub(crate) status_frequency: Duration,
    /// Duration of the node's Lease.
    pub(crate) lease_seconds: i32,
    /// Maximum number of Pods.
    pub(crate) max_pods: i64,
    /// Maximum number of concurrent image pulls.
    pub(crate) parallel_pulls: usize,
    /// Size at which a container's log is rotated.
    pub(crate) log_max_bytes: u64,
    /// Maximum number of log files of a container.
    pub(crate) log_max_files: usize,
    /// Resources and amounts that are not allocatable: reservations and hard eviction thresholds.
    pub(crate) reserved: Vec<(String, String)>,
    /// The hard eviction thresholds.
    pub(crate) thresholds: Thresholds,
    /// How long a pressure condition remains after the pressure ends.
    pub(crate) pressure_period: Duration,
    /// Sysctls that Pods may set besides the safe ones.
    pub(crate) allowed_unsafe_sysctls: Vec<String>,
    /// The images on the node for which a Pod's pull credentials are verified.
    pub(crate) verification: Verification,
    /// Maximum age of a cause whose trace a sync joins.
    pub(crate) trace_window: Duration,
    pub(crate) host_paths: HostPaths,
    /// The command that handles the control plane's requests to this machine's agent; empty if there is no agent.
    pub(crate) agent_command: Vec<String>,
    /// The most that Pods are offered of each resource.
    pub(crate) allocatable: Vec<(String, Quantity)>,
    pub(crate) eviction: EvictionPolicy,
    pub(crate) image_gc: ImageGcPolicy,
    pub(crate) cgroups: CgroupPolicy,
    /// An image that is never garbage collected, besides the runtime's own sandbox image.
    pub(crate) sandbox_image: Option<String>,
    /// Whether logs, exec, attach and port-forward are served.
    pub(crate) debugging_handlers: bool,
    /// Whether `/logs/` is served.
    pub(crate) system_log_handler: bool,
    /// Whether the kubelet keeps the node's loopback addresses closed, in a table with this suffix.
    pub(crate) protects_loopback: bool,
    pub(crate) table_suffix: String,
    /// How often a Pod is synced when nothing changes.
    pub(crate) sync_period: Duration,
    /// The maximum backoff before a container is restarted.
    pub(crate) max_restart_backoff: Duration,
    pub(crate) log_rotation_period: Duration,
    pub(crate) volume_stats_period: Duration,
    /// How often the Node's status is written when nothing changes.
    pub(crate) status_report_period: Duration,
    pub(crate) status_max_images: usize,
    /// Whether the kubelet creates its Node, rather than waiting for it.
    pub(crate) register_node: bool,
    /// Lowers `max_pods` on a machine with few cores.
    pub(crate) pods_per_core: Option<i64>,
    pub(crate) oom_score_adj: i32,
    pub(crate) max_open_files: Option<u64>,
    pub(crate) rotate_certificates: bool,
    pub(crate) rotate_server_certificates: bool,
    pub(crate) fail_swap_on: bool,
    pub(crate) fail_cgroup_v1: bool,
    /// Whether a container without a seccomp profile gets the runtime's default one.
    pub(crate) seccomp_default: bool,
    /// The fields of the file that have no effect, to be logged once logging is set up.
    pub(crate) warnings: Vec<String>,
}

impl Config {
    /// Reads the `--config` file, applies flags and defaults, and validates the result.
    pub(crate) fn resolve(flags: &Flags) -> Result<Self> {
        let flags = flags.clone();
        let file = flags.common.config.as_deref().map(File::read).transpose()?.unwrap_or_default();
        let file = flags.field_flags.clone().apply(file);
        let node_name = node_name(flags.hostname_override.as_deref())?;
        let taints = taints(&flags, &file)?;
        let max_restart_backoff = max_restart_backoff(&file)?;
        let oom_score_adj = oom_score_adj(&flags, &file)?;
        let pod_log_dir = flags.pod_log_dir.or(file.pod_logs_dir).unwrap_or_else(|| POD_LOG_DIR.into());
        let host_paths = HostPaths::new(flags.host_path);
        let are_logs_standard = host_paths.actual(POD_LOG_DIR.as_ref()) == pod_log_dir;
        let cert = flags.tls_cert_file.or(file.tls_cert_file);
        let key = flags.tls_private_key_file.or(file.tls_private_key_file);
        if cert.is_some() != key.is_some() {
            return Err(Error::Config("--tls-cert-file and --tls-private-key-file must be set together".into()));
        }
        // As upstream, a configured certificate takes precedence.
        let wants_server_rotation = flags.rotate_server_certificates.unwrap_or(file.server_tls_bootstrap);
        let rotate_server_certificates = wants_server_rotation && cert.is_none();
        let mut warnings = file.warnings;
        if wants_server_rotation && !rotate_server_certificates {
            warnings.push("ignoring --rotate-server-certificates, since --tls-cert-file is set".to_owned());
        }
        let status_frequency = duration("nodeStatusUpdateFrequency", file.node_status_update_frequency.as_deref())?;
        let driver = flags.cgroup_driver.or(file.cgroup_driver).map(|name| cgroup::driver(&name)).transpose()?;
        let bytes = |text: String| Quantity::parse(&text).map(|quantity| quantity.value());
        let log_max = file.container_log_max_size.map(bytes).transpose();
        let log_max = log_max.map_err(|error| Error::Config(format!("containerLogMaxSize: {error}")))?;
        let verification = Verification::parse(
            &file.image_pull_credentials_verification_policy,
            &file.preloaded_images_verification_allowlist,
        )?;
        let settings = Settings { flags: &flags.resources, file: &file.resources };
        let thresholds = settings.hard_thresholds(flags.eviction_hard.as_deref())?;
        let cgroups = settings.cgroups()?;
        let reserved = cgroups.reserved.iter().map(|(resource, amount)| (resource.clone(), amount.to_string()));
        // Clients use the first address. The IPv6 wildcard accepts both families.
        let wildcard = if flags.node_ip.as_ref().is_some_and(|ips| ips.split(',').take(1).any(|ip| ip.contains(':'))) {
            "::"
        } else {
            "0.0.0.0"
        };
        Ok(Self {
            client: ClientArgs {
                kube_api_qps: flags.client.kube_api_qps.or(file.kube_api_qps.filter(|qps| *qps > 0).map(f64::from)),
                kube_api_burst: flags.client.kube_api_burst.or(file.kube_api_burst.filter(|burst| *burst > 0)),
                ..flags.client
            },
            bootstrap_kubeconfig: flags.bootstrap_kubeconfig,
            runtime_endpoint: flags
                .container_runtime_endpoint
                .or(file.container_runtime_endpoint)
                .filter(|endpoint| !endpoint.is_empty())
                .unwrap_or_else(|| "unix:///run/containerd/containerd.sock".into()),
            node_name,
            node_ip: flags.node_ip,
            node_labels: flags
                .node_labels
                .iter()
                .filter(|text| !text.is_empty())
                .map(|text| parse_label(text))
                .collect::<Result<_>>()?,
            taints,
            external_cloud_provider: flags.cloud_provider.as_deref() == Some("external"),
            provider_id: flags.provider_id.or(file.provider_id),
            root_dir: flags.root_dir,
            local_path_dir: flags.local_path_dir,
            container_log_links: are_logs_standard.then(|| host_paths.actual(LOG_LINK_DIR.as_ref())),
            pod_log_dir,
            manifests: flags.pod_manifest_path.or(file.static_pod_path),
            cgroup_root: flags.cgroup_root.or(file.cgroup_root).unwrap_or_else(|| "/".into()),
            cgroup_driver: driver,
            address: flags.address.or(file.address).unwrap_or_else(|| wildcard.into()),
            port: flags.port.or(file.port).unwrap_or(10250),
            healthz: (
                flags.healthz_bind_address.or(file.healthz_bind_address).unwrap_or(Ipv4Addr::LOCALHOST.into()),
                flags.healthz_port.or(file.healthz_port).unwrap_or(10248),
            ),
            tls: cert.zip(key),
            client_ca: flags.client_ca_file.or(file.authentication.x509.client_ca_file),
            cluster_dns: if flags.cluster_dns.is_empty() { file.cluster_dns } else { flags.cluster_dns },
            cluster_domain: flags.cluster_domain.or(file.cluster_domain).unwrap_or_else(|| "cluster.local".into()),
            resolv_conf: flags.resolv_conf.or(file.resolv_conf).unwrap_or_else(|| "/etc/resolv.conf".into()),
            status_frequency: flags
                .node_status_update_frequency
                .filter(|frequency| !frequency.is_zero())
                .or(status_frequency)
                .unwrap_or(Duration::from_secs(10)),
            trace_window: flags.trace_window,
            lease_seconds: flags.node_lease_duration_seconds.or(file.node_lease_duration_seconds).unwrap_or(40).max(1),
            max_pods: flags.max_pods.or(file.max_pods).unwrap_or(110),
            parallel_pulls: match file.serialize_image_pulls {
                Some(false) => file.max_parallel_image_pulls.unwrap_or(usize::MAX >> 4),
                _ => file.max_parallel_image_pulls.unwrap_or(1),
            },
            log_max_bytes: log_max.and_then(|bytes| u64::try_from(bytes).ok()).unwrap_or(10 << 20),
            log_max_files: file.container_log_max_files.unwrap_or(5).max(2),
            reserved: reserved.chain(thresholds.reserved()).collect(),
            thresholds,
            pressure_period: flags
                .eviction_pressure_transition_period
                .filter(|period| !period.is_zero())
                .or(duration("evictionPressureTransitionPeriod", file.eviction_pressure_transition_period.as_deref())?)
                .unwrap_or(Duration::from_secs(300)),
            allowed_unsafe_sysctls: match flags.allowed_unsafe_sysctls.is_empty() {
                true => file.allowed_unsafe_sysctls,
                false => flags.allowed_unsafe_sysctls,
            },
            verification,
            host_paths,
            agent_command: flags.agent_command,
            allocatable: flags.allocatable,
            docker_config: flags.docker_config,
            eviction: settings.eviction()?,
            image_gc: settings.image_gc()?,
            cgroups,
            sandbox_image: flags.pod_infra_container_image.filter(|image| !image.is_empty()),
            system_log_handler: file.enable_system_log_handler.unwrap_or(true),
            protects_loopback: file.make_iptables_util_chains.unwrap_or(true),
            table_suffix: flags.table_suffix,
            debugging_handlers: file.enable_debugging_handlers.unwrap_or(true),
            sync_period: duration("syncFrequency", file.sync_frequency.as_deref())?.unwrap_or(Duration::from_secs(60)),
            max_restart_backoff,
            log_rotation_period: duration(
                "containerLogMonitorInterval",
                file.container_log_monitor_interval.as_deref(),
            )?
            .unwrap_or(Duration::from_secs(10)),
            volume_stats_period: duration("volumeStatsAggPeriod", file.volume_stats_agg_period.as_deref())?
                .unwrap_or(Duration::from_secs(30)),
            status_report_period: duration("nodeStatusReportFrequency", file.node_status_report_frequency.as_deref())?
                .or(status_frequency)
                .unwrap_or(Duration::from_secs(300)),
            status_max_images: usize::try_from(file.node_status_max_images.unwrap_or(50)).unwrap_or(usize::MAX),
            register_node: file.register_node.unwrap_or(true),
            pods_per_core: Some(file.pods_per_core).filter(|pods| *pods > 0),
            oom_score_adj,
            max_open_files: Some(file.max_open_files).filter(|files| *files > 0),
            rotate_certificates: flags.rotate_certificates.unwrap_or(file.rotate_certificates),
            rotate_server_certificates,
            fail_swap_on: file.fail_swap_on,
            fail_cgroup_v1: file.fail_cgroup_v1,
            seccomp_default: file.seccomp_default,
            warnings,
        })
    }
}

fn node_name(hostname_override: Option<&str>) -> Result<String> {
    let name = trireme_service::node_name(hostname_override)
        .map_err(|error| Error::Config(format!("{error}; use --hostname-override")))?;
    let problems = trireme_machinery::names::is_dns1123_subdomain(&name);
    if !problems.is_empty() {
        return Err(Error::Config(format!("the node's name \"{name}\" is not valid: {}", problems.join("; "))));
    }
    Ok(name)
}

fn max_restart_backoff(file: &File) -> Result<Duration> {
    const FIELD: &str = "crashLoopBackOff.maxContainerRestartPeriod";
    let period = duration(FIELD, file.crash_loop_back_off.max_container_restart_period.as_deref())?;
    Some(period.unwrap_or(backoff::MAX_DELAY))
        .filter(|period| (Duration::from_secs(1)..=backoff::MAX_DELAY).contains(period))
        .ok_or_else(|| Error::Config(format!("{FIELD} must be between 1s and 300s")))
}

fn oom_score_adj(flags: &Flags, file: &File) -> Result<i32> {
    Some(flags.oom_score_adj.or(file.oom_score_adj).unwrap_or(-999))
        .filter(|score| (-1000..=1000).contains(score))
        .ok_or_else(|| Error::Config("oomScoreAdj (--oom-score-adj) must be between -1000 and 1000".into()))
}

fn taints(flags: &Flags, file: &File) -> Result<Vec<(String, String, String)>> {
    if !flags.register_with_taints.is_empty() {
        return flags
            .register_with_taints
            .iter()
            .filter(|text| !text.is_empty())
            .map(|text| parse_taint(text))
            .collect();
    }
    let taints = file.register_with_taints.iter().cloned().map(|taint| {
        if !TAINT_EFFECTS.contains(&taint.effect.as_str()) {
            return Err(Error::Config(format!("registerWithTaints: invalid effect \"{}\"", taint.effect)));
        }
        Ok((taint.key, taint.value.unwrap_or_default(), taint.effect))
    });
    taints.collect()
}

fn parse_label(text: &str) -> Result<(String, String)> {
    let pair = text.split_once('=').map(|(key, value)| (key.to_owned(), value.to_owned()));
    pair.ok_or_else(|| Error::Config(format!("--node-labels: \"{text}\" is not key=value")))
}

fn parse_taint(text: &str) -> Result<(String, String, String)> {
    let invalid = || Error::Config(format!("--register-with-taints: \"{text}\" is not key=value:effect"));
    let (key, effect) = text.rsplit_once(':').ok_or_else(invalid)?;
    let (key, value) = key.split_once('=').unwrap_or((key, ""));
    if !TAINT_EFFECTS.contains(&effect) {
        return Err(invalid());
    }
    Ok((key.to_owned(), value.to_owned(), effect.to_owned()))
}
