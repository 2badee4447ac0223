//! Flags: kube-controller-manager's names and defaults, and a few Trireme-specific ones.

use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{ArgAction, Parser};
use trireme_client::ClientArgs;
use trireme_service::args::parse_duration;
use trireme_service::{CommonArgs, ServingArgs};

use crate::nodes::ipam::MaskSizes;

/// The controller manager of a Trireme cluster.
#[derive(Debug, Clone, Parser)]
#[command(name = "trireme-controllers", version)]
pub struct Config {
    /// Shared flags.
    #[command(flatten)]
    pub(crate) common: CommonArgs,
    /// API server connection flags.
    #[command(flatten)]
    pub(crate) client: ClientArgs,
    /// Controllers to run: `*` enables the default ones (all but `bootstrap-signer` and `token-cleaner`), `name`
    /// enables one, and `-name` disables one.
    #[arg(long, value_name = "LIST", value_delimiter = ',', default_value = "*", allow_hyphen_values = true)]
    pub(crate) controllers: Vec<String>,
    /// Address, certificate and authentication of the health and metrics endpoints.
    #[command(flatten)]
    pub(crate) serving: ServingArgs,
    /// Port for the health and metrics endpoints; 0 disables them.
    #[arg(long, value_name = "PORT", default_value_t = 10257)]
    pub(crate) secure_port: u16,
    /// CIDR range for Pods, or one of each family (comma-separated), from which each node's range is allocated.
    #[arg(long, value_name = "CIDR")]
    pub(crate) cluster_cidr: Option<String>,
    /// Allocate a Pod CIDR to each node from --cluster-cidr.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true",
        default_value_t = false, action = ArgAction::Set)]
    pub(crate) allocate_node_cidrs: bool,
    /// Mask size of each node's Pod CIDR.
    #[arg(long, value_name = "BITS", default_value_t = 24)]
    pub(crate) node_cidr_mask_size: u8,
    /// How long a node may go without a heartbeat before it is marked not ready.
    #[arg(long, value_name = "DURATION", default_value = "50s", value_parser = parse_duration)]
    pub(crate) node_monitor_grace_period: Duration,
    /// Interval between node health checks.
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = parse_duration)]
    pub(crate) node_monitor_period: Duration,
    /// How long a new node may take to send its first heartbeat.
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = parse_duration)]
    pub(crate) node_startup_grace_period: Duration,
    /// Nodes per second whose Pods are evicted in a healthy zone.
    #[arg(long, value_name = "RATE", default_value_t = 0.1)]
    pub(crate) node_eviction_rate: f64,
    /// Nodes per second whose Pods are evicted in a large, unhealthy zone.
    #[arg(long, value_name = "RATE", default_value_t = 0.01)]
    pub(crate) secondary_node_eviction_rate: f64,
    /// Number of nodes above which a zone counts as large.
    #[arg(long, value_name = "N", default_value_t = 50)]
    pub(crate) large_cluster_size_threshold: usize,
    /// Fraction of not-ready nodes at which a zone is unhealthy.
    #[arg(long, value_name = "RATIO", default_value_t = 0.55)]
    pub(crate) unhealthy_zone_threshold: f64,
    /// Number of terminated Pods to retain; 0 or less retains all.
    #[arg(long, value_name = "N", default_value_t = 12500, allow_hyphen_values = true)]
    pub(crate) terminated_pod_gc_threshold: i64,
    /// CA bundle to publish in every namespace.
    #[arg(long, value_name = "FILE")]
    pub(crate) root_ca_file: Option<PathBuf>,
    /// Certificate of the CA that signs approved CertificateSigningRequests. If unset or empty, no requests are
    /// signed.
    #[arg(long, value_name = "FILE", requires = "cluster_signing_key_file", value_parser = path_or_empty)]
    pub(crate) cluster_signing_cert_file: Option<PathBuf>,
    /// Private key of the signing CA: PKCS#1, SEC 1 or PKCS#8.
    #[arg(long, value_name = "FILE", requires = "cluster_signing_cert_file", value_parser = path_or_empty)]
    pub(crate) cluster_signing_key_file: Option<PathBuf>,
    /// Maximum validity of signed certificates.
    #[arg(long, value_name = "DURATION", default_value = "8760h", value_parser = parse_duration)]
    pub(crate) cluster_signing_duration: Duration,
    /// Private key (P-256 or RSA) that signs the tokens of service account token Secrets. If unset or empty, such
    /// Secrets are not populated.
    #[arg(long, value_name = "FILE", value_parser = path_or_empty)]
    pub(crate) service_account_private_key_file: Option<PathBuf>,
    /// CIDR range for Services. Accepted for compatibility and ignored.
    #[arg(long, value_name = "CIDR", hide = true)]
    pub(crate) service_cluster_ip_range: Option<String>,
    /// Name of the cluster. Accepted for compatibility and ignored.
    #[arg(long, value_name = "NAME", hide = true)]
    pub(crate) cluster_name: Option<String>,
    /// Minimum interval between full resyncs; each controller picks up to twice this value. 0 disables resyncs.
    #[arg(long, value_name = "DURATION", default_value = "12h", value_parser = parse_duration)]
    pub(crate) min_resync_period: Duration,
    /// Resync interval for terminating namespaces.
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = parse_duration)]
    pub(crate) namespace_sync_period: Duration,
    /// Interval between full recalculations of quota usage; 0 disables them.
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = parse_duration)]
    pub(crate) resource_quota_sync_period: Duration,
    /// The flags of the HorizontalPodAutoscaler controller.
    #[command(flatten)]
    pub(crate) autoscaler: crate::autoscaler::Config,
    /// Number of concurrent reconciles per controller.
    #[arg(long, value_name = "N", default_value_t = 5)]
    pub(crate) concurrent_syncs: usize,
    /// Maximum number of endpoints per EndpointSlice.
    #[arg(long, value_name = "N", default_value_t = 100)]
    pub(crate) max_endpoints_per_slice: usize,
    /// Run each controller as its own service account in kube-system, with upstream's roles.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true",
        default_value_t = true, action = ArgAction::Set)]
    pub(crate) use_service_account_credentials: bool,
    /// Reconcile only while holding a shard or leader lease. If false, this must be the only worker.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true",
        default_value_t = true, action = ArgAction::Set)]
    pub(crate) leader_elect: bool,
    /// Name of the Leases in kube-system. Workers with the same name share the work.
    #[arg(long, value_name = "NAME", default_value = "trireme-controllers")]
    pub(crate) leader_elect_resource_name: String,
    /// Elect one active worker, as kube-controller-manager does, instead of sharding the work.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true",
        default_value_t = false, action = ArgAction::Set)]
    pub(crate) leader_elect_single: bool,
    /// Number of shards that namespaces are divided into. The first worker of a cluster sets it for all.
    #[arg(long, value_name = "N", default_value_t = 128, value_parser = clap::value_parser!(u32).range(1..=4096))]
    pub(crate) shards: u32,
    /// Minimum number of objects at which a shard that far exceeds one worker's share is split among all workers; 0
    /// disables splits.
    #[arg(long, value_name = "N", default_value_t = 200)]
    pub(crate) shard_split_threshold: u64,
    /// How long a worker may go without renewing before it loses its shard lease.
    #[arg(long, value_name = "DURATION", default_value = "10s",
        value_parser = parse_duration)]
    pub(crate) lease_duration: Duration,
    /// Maximum age of a change whose trace a reconcile continues; older changes start a new trace.
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = parse_duration)]
    pub(crate) trace_window: Duration,
    #[command(flatten)]
    pub(crate) mask_sizes: MaskSizes,
    /// Address at which Pods can scrape the metrics while a monitoring Service selects this component; 0.0.0.0 uses the
    /// source address of the default route. Without it, such a Service does not find this instance.
    #[arg(long, value_name = "IP")]
    pub(crate) metrics_advertise_address: Option<IpAddr>,
    /// Plain HTTP metrics listeners of this host's store members, to publish at --metrics-advertise-address.
    #[arg(long, value_name = "IP:PORT,…", value_delimiter = ',', requires = "metrics_advertise_address")]
    pub(crate) store_metrics_addresses: Vec<SocketAddr>,
    /// Carry out the advances of the API server's --enable-test-clock. This must be the only worker, and an administrator.
    #[arg(long)]
    pub(crate) enable_test_clock: bool,
}

/// Controllers that run only if `--controllers` names them.
const DISABLED_BY_DEFAULT: [&str; 2] = ["bootstrap-signer", "token-cleaner"];
/// The default interval between a kubelet's Lease renewals.
const LEASE_RENEW_INTERVAL: Duration = Duration::from_secs(10);

impl Config {
    /// A warning about a valid but risky configuration.
    pub(crate) fn warning(&self) -> Option<String> {
        let grace = self.node_monitor_grace_period;
        (grace < LEASE_RENEW_INTERVAL * 2).then(|| {
            format!(
                "--node-monitor-grace-period={grace:?} is short: kubelets renew their Leases every {LEASE_RENEW_INTERVAL:?} by \
                 default (see --node-lease-duration-seconds), so one late renewal marks a node not ready"
            )
        })
    }

    /// A controller's resync period, with jitter as in upstream's reflectors.
    pub(crate) fn resync_period(&self) -> Option<Duration> {
        let min = self.min_resync_period;
        (!min.is_zero()).then(|| min.mul_f64(rand::random_range(1.0..2.0)))
    }

    /// The signing CA's certificate and key, if any. With an external CA, kubeadm passes empty paths.
    pub(crate) fn signing_files(&self) -> Option<(&Path, &Path)> {
        let (certificate, key) =
            (self.cluster_signing_cert_file.as_deref()?, self.cluster_signing_key_file.as_deref()?);
        let is_set = |file: &Path| !file.as_os_str().is_empty();
        (is_set(certificate) && is_set(key)).then_some((certificate, key))
    }

    /// The key that signs the tokens in Secrets, if there is one.
    pub(crate) fn token_key_file(&self) -> Option<&Path> {
        self.service_account_private_key_file.as_deref().filter(|file| !file.as_os_str().is_empty())
    }

    /// The controller selection in a canonical form, for comparing workers.
    pub(crate) fn controller_list(&self) -> String {
        let disabled = [
            (self.root_ca_file.is_none(), "-root-ca-certificate-publisher"),
            (self.signing_files().is_none(), "-certificatesigningrequest-signing"),
            (!self.allocate_node_cidrs, "-nodeipam"),
            (self.token_key_file().is_none(), "-serviceaccount-token"),
        ];
        let disabled = disabled.iter().filter(|(is_disabled, _)| *is_disabled).map(|(_, name)| *name);
        let mut entries: Vec<&str> = self.controllers.iter().map(String::as_str).chain(disabled).collect();
        entries.sort_unstable();
        entries.dedup();
        entries.join(",")
    }

    /// Whether the named controller is enabled.
    #[must_use]
    pub(crate) fn enabled(&self, name: &str) -> bool {
        let matches = |entry: &str| crate::catalog::resolve(entry) == Some(name);
        if self.controllers.iter().filter_map(|entry| entry.strip_prefix('-')).any(matches) {
            return false;
        }
        let by_default = !DISABLED_BY_DEFAULT.contains(&name);
        self.controllers.iter().any(|entry| (entry == "*" && by_default) || matches(entry))
    }
}

/// Unlike clap's default parser, accepts an empty path.
fn path_or_empty(text: &str) -> Result<PathBuf, Infallible> {
    Ok(PathBuf::from(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(flags: &[&str]) -> Config {
        Config::parse_from(std::iter::once("x").chain(flags.iter().copied()))
    }

    #[test]
    fn upstream_flags_are_accepted() {
        let config =
            parse(&["--allocate-node-cidrs=true", "--cluster-cidr=10.244.0.0/16", "--node-monitor-grace-period=40s"]);
        assert!(config.allocate_node_cidrs && config.leader_elect);
        assert_eq!(config.node_monitor_grace_period, Duration::from_secs(40));
        assert!(!parse(&["--leader-elect=false"]).leader_elect);
        assert_eq!(parse(&[]).node_monitor_grace_period, Duration::from_secs(50));
    }

    /// The flags from `getControllerManagerCommand` in kubeadm 1.37.
    const KUBEADM: [&str; 17] = [
        "--allocate-node-cidrs=true",
        "--authentication-kubeconfig=/etc/kubernetes/controller-manager.conf",
        "--authorization-kubeconfig=/etc/kubernetes/controller-manager.conf",
        "--bind-address=127.0.0.1",
        "--client-ca-file=/etc/kubernetes/pki/ca.crt",
        "--cluster-cidr=10.244.0.0/16",
        "--cluster-name=kubernetes",
        "--cluster-signing-cert-file=/etc/kubernetes/pki/ca.crt",
        "--cluster-signing-key-file=/etc/kubernetes/pki/ca.key",
        "--controllers=*,bootstrapsigner,tokencleaner",
        "--kubeconfig=/etc/kubernetes/controller-manager.conf",
        "--leader-elect=true",
        "--requestheader-client-ca-file=/etc/kubernetes/pki/front-proxy-ca.crt",
        "--root-ca-file=/etc/kubernetes/pki/ca.crt",
        "--service-account-private-key-file=/etc/kubernetes/pki/sa.key",
        "--service-cluster-ip-range=10.96.0.0/12",
        "--use-service-account-credentials=true",
    ];

    #[test]
    fn kubeadm_flags_are_accepted() {
        let config = parse(&KUBEADM);
        assert!(config.serving.delegation.is_configured());
        assert!(config.serving.delegation.requestheader_client_ca_file.is_some());
        assert_eq!(config.serving.delegation.authorization_always_allow_paths, ["/healthz", "/readyz", "/livez"]);
        assert!(config.signing_files().is_some() && config.use_service_account_credentials);
        for name in ["bootstrap-signer", "token-cleaner", "deployment"] {
            assert!(config.enabled(name), "{name}");
        }
        assert!(!parse(&[]).enabled("bootstrap-signer") && !parse(&[]).serving.delegation.is_configured());
    }

    #[test]
    fn empty_signing_paths_disable_signing() {
        let config = parse(&["--cluster-signing-cert-file=", "--cluster-signing-key-file="]);
        assert_eq!(config.signing_files(), None);
        assert_eq!(config.controller_list(), parse(&[]).controller_list());
    }

    #[test]
    fn controllers_are_chosen_by_name() {
        assert!(parse(&[]).enabled("deployment"));
        assert!(!parse(&["--controllers=*,-deployment"]).enabled("deployment"));
        let gc_only = parse(&["--controllers=garbage-collector-controller"]);
        assert!(gc_only.enabled("garbage-collector") && !gc_only.enabled("deployment"));
        for name in ["pvc-protection", "persistentvolumeclaim-protection-controller"] {
            let claims = "persistentvolumeclaim-protection";
            assert!(parse(&[&format!("--controllers={name}")]).enabled(claims));
            assert!(!parse(&[&format!("--controllers=*,-{name}")]).enabled(claims));
        }
    }

    #[test]
    fn equivalent_controller_lists_are_equal() {
        let controller_list = |flags: &[&str]| parse(flags).controller_list();
        assert_eq!(
            controller_list(&["--controllers=*,-ttl,-podgc"]),
            controller_list(&["--controllers=-podgc,*,-ttl"])
        );
        assert_ne!(controller_list(&[]), controller_list(&["--controllers=deployment"]));
        assert_ne!(controller_list(&[]), controller_list(&["--root-ca-file=ca.crt"]));
    }

    #[test]
    fn resync_period_is_jittered() {
        let hours = |flags: &[&str]| parse(flags).resync_period().map(|period| period.as_secs() / 3600);
        assert!((0..100).all(|_| hours(&[]).is_some_and(|hours| (12..24).contains(&hours))));
        assert_ne!(parse(&[]).resync_period(), parse(&[]).resync_period());
        assert_eq!(hours(&["--min-resync-period=0s"]), None);
    }

    #[test]
    fn a_short_grace_period_causes_a_warning() {
        assert_eq!(parse(&[]).warning(), None);
        assert_eq!(parse(&["--node-monitor-grace-period=20s"]).warning(), None);
        assert!(parse(&["--node-monitor-grace-period=19s"]).warning().is_some_and(|warning| warning.contains("=19s")));
    }
}
