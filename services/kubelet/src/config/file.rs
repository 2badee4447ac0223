//! Reads the `--config` file, a KubeletConfiguration of `kubelet.config.k8s.io/v1beta1`.

use super::fields;
use super::resources::ResourceFields;
use crate::error::{Error, Result};
use k8s_openapi::api::core::v1::Taint;
use serde::Deserialize;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use trireme_service::args::parse_duration;

/// The implemented fields; [`fields`] reports all others.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct File {
    kind: String,
    api_version: String,
    pub(super) address: Option<String>,
    pub(super) port: Option<u16>,
    pub(super) healthz_port: Option<u16>,
    pub(super) healthz_bind_address: Option<IpAddr>,
    pub(super) static_pod_path: Option<PathBuf>,
    pub(super) tls_cert_file: Option<PathBuf>,
    pub(super) tls_private_key_file: Option<PathBuf>,
    pub(super) authentication: Authentication,
    pub(super) cgroup_root: Option<String>,
    pub(super) cgroup_driver: Option<String>,
    pub(super) container_runtime_endpoint: Option<String>,
    #[serde(rename = "clusterDNS")]
    pub(super) cluster_dns: Vec<String>,
    pub(super) cluster_domain: Option<String>,
    #[serde(rename = "resolvConf")]
    pub(super) resolv_conf: Option<PathBuf>,
    pub(super) node_status_update_frequency: Option<String>,
    pub(super) node_lease_duration_seconds: Option<i32>,
    pub(super) max_pods: Option<i64>,
    pub(super) pod_logs_dir: Option<PathBuf>,
    pub(super) serialize_image_pulls: Option<bool>,
    pub(super) max_parallel_image_pulls: Option<usize>,
    pub(super) container_log_max_size: Option<String>,
    pub(super) container_log_max_files: Option<usize>,
    pub(super) eviction_pressure_transition_period: Option<String>,
    #[serde(rename = "providerID")]
    pub(super) provider_id: Option<String>,
    pub(super) allowed_unsafe_sysctls: Vec<String>,
    pub(super) image_pull_credentials_verification_policy: String,
    pub(super) preloaded_images_verification_allowlist: Vec<String>,
    pub(super) enable_debugging_handlers: Option<bool>,
    pub(super) enable_system_log_handler: Option<bool>,
    #[serde(rename = "makeIPTablesUtilChains")]
    pub(super) make_iptables_util_chains: Option<bool>,
    pub(super) sync_frequency: Option<String>,
    pub(super) crash_loop_back_off: CrashLoopBackOff,
    pub(super) container_log_monitor_interval: Option<String>,
    pub(super) volume_stats_agg_period: Option<String>,
    pub(super) node_status_report_frequency: Option<String>,
    pub(super) node_status_max_images: Option<i64>,
    pub(super) register_node: Option<bool>,
    pub(super) register_with_taints: Vec<Taint>,
    pub(super) pods_per_core: i64,
    #[serde(rename = "kubeAPIQPS")]
    pub(super) kube_api_qps: Option<u32>,
    #[serde(rename = "kubeAPIBurst")]
    pub(super) kube_api_burst: Option<u32>,
    pub(super) oom_score_adj: Option<i32>,
    pub(super) max_open_files: u64,
    pub(super) rotate_certificates: bool,
    #[serde(rename = "serverTLSBootstrap")]
    pub(super) server_tls_bootstrap: bool,
    pub(super) fail_swap_on: bool,
    pub(super) fail_cgroup_v1: bool,
    pub(super) seccomp_default: bool,
    #[serde(skip)]
    pub(super) resources: ResourceFields,
    /// One warning for each field that has no effect.
    #[serde(skip)]
    pub(super) warnings: Vec<String>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct Authentication {
    pub(super) x509: X509,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct X509 {
    #[serde(rename = "clientCAFile")]
    pub(super) client_ca_file: Option<PathBuf>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct CrashLoopBackOff {
    pub(super) max_container_restart_period: Option<String>,
}

impl File {
    pub(super) fn read(path: &Path) -> Result<Self> {
        let text = std::fs::read_to_string(path).map_err(|error| Error::io("read", path, error))?;
        Self::parse(&text).map_err(|error| Error::Config(format!("--config={}: {error}", path.display())))
    }

    fn parse(text: &str) -> Result<Self, Box<dyn std::error::Error>> {
        let file: Self = from_yaml(text)?;
        // A file without a kind holds flags, which have been parsed already.
        if file.kind.is_empty() {
            return Ok(Self::default());
        }
        if file.kind != "KubeletConfiguration" || !file.api_version.starts_with("kubelet.config.k8s.io/") {
            let found = format!("{} {}", file.api_version, file.kind);
            return Err(format!("expected a KubeletConfiguration of kubelet.config.k8s.io/v1beta1, not {found}").into());
        }
        let warnings = fields::validate(&serde_saphyr::from_str(text)?)?;
        Ok(Self { resources: from_yaml(text)?, warnings, ..file })
    }
}

/// Also accepts a number or a boolean in quotes, as in `maxPods: "50"`.
fn from_yaml<T: serde::de::DeserializeOwned>(text: &str) -> Result<T, serde_saphyr::Error> {
    serde_saphyr::from_str_with_options(text, serde_saphyr::options! { coerce_quoted_scalars: true })
}

/// Parses a duration field. As upstream, zero selects the default.
pub(super) fn duration(field: &str, text: Option<&str>) -> Result<Option<Duration>> {
    let parsed = text.filter(|text| !text.is_empty()).map(parse_duration).transpose();
    let parsed = parsed.map_err(|error| Error::Config(format!("{field}: {error}")))?;
    Ok(parsed.filter(|duration| !duration.is_zero()))
}
