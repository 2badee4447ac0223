//! Flags: kube-controller-manager's names and defaults, and a few Trireme-specific ones.

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{ArgAction, Parser};
use trireme_client::ClientArgs;
use trireme_service::args::parse_duration;
use trireme_service::{CommonArgs, ServingArgs};

/// The controller workers of a Trireme cluster.
#[derive(Debug, Clone, Parser)]
#[command(name = "trireme-controllers", version)]
pub struct Config {
    /// Shared flags.
    #[command(flatten)]
    pub common: CommonArgs,
    /// The way to the API server.
    #[command(flatten)]
    pub client: ClientArgs,
    /// Controllers to run: `*` for all that are on by default (not `bootstrap-signer` and `token-cleaner`), `name` for one,
    /// `-name` for none of it.
    #[arg(long, value_name = "LIST", value_delimiter = ',', default_value = "*", allow_hyphen_values = true)]
    pub controllers: Vec<String>,
    /// Address, certificate and clients of the pages.
    #[command(flatten)]
    pub serving: ServingArgs,
    /// Port of the pages; 0: none.
    #[arg(long, value_name = "PORT", default_value_t = 10257)]
    pub secure_port: u16,
    /// Range of pod addresses, from which each node gets its own.
    #[arg(long, value_name = "CIDR")]
    pub cluster_cidr: Option<String>,
    /// Give each node a part of the cluster's range.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true",
        default_value_t = false, action = ArgAction::Set)]
    pub allocate_node_cidrs: bool,
    /// Size of a node's range.
    #[arg(long, value_name = "BITS", default_value_t = 24)]
    pub node_cidr_mask_size: u8,
    /// A node that gave no sign of life for this long is not ready.
    #[arg(long, value_name = "DURATION", default_value = "50s", value_parser = parse_duration)]
    pub node_monitor_grace_period: Duration,
    /// How often nodes are looked at.
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = parse_duration)]
    pub node_monitor_period: Duration,
    /// How long a node may take to give its first sign of life.
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = parse_duration)]
    pub node_startup_grace_period: Duration,
    /// Nodes a second whose pods are evicted in a zone that is healthy.
    #[arg(long, value_name = "RATE", default_value_t = 0.1)]
    pub node_eviction_rate: f64,
    /// The same in a zone that is not, if it is large.
    #[arg(long, value_name = "RATE", default_value_t = 0.01)]
    pub secondary_node_eviction_rate: f64,
    /// A zone of more nodes is large.
    #[arg(long, value_name = "N", default_value_t = 50)]
    pub large_cluster_size_threshold: usize,
    /// A zone is unhealthy when this part of its nodes is not ready.
    #[arg(long, value_name = "RATIO", default_value_t = 0.55)]
    pub unhealthy_zone_threshold: f64,
    /// So many pods that have ended are kept; 0 or less: all.
    #[arg(long, value_name = "N", default_value_t = 12500, allow_hyphen_values = true)]
    pub terminated_pod_gc_threshold: i64,
    /// Certificate authority that is published to every namespace.
    #[arg(long, value_name = "FILE")]
    pub root_ca_file: Option<PathBuf>,
    /// Certificate of the authority that signs what approved CertificateSigningRequests ask for. Without it, or with an empty
    /// name, none is signed.
    #[arg(long, value_name = "FILE", requires = "cluster_signing_key_file", value_parser = path_or_empty)]
    pub cluster_signing_cert_file: Option<PathBuf>,
    /// Its private key: PKCS#1, SEC 1 or PKCS#8.
    #[arg(long, value_name = "FILE", requires = "cluster_signing_cert_file", value_parser = path_or_empty)]
    pub cluster_signing_key_file: Option<PathBuf>,
    /// How long such certificates are good at most.
    #[arg(long, value_name = "DURATION", default_value = "8760h", value_parser = parse_duration)]
    pub cluster_signing_duration: Duration,
    /// Private key (P-256 or RSA) that signs the tokens of service account token Secrets. Without it, or with an empty name,
    /// such Secrets are not filled in.
    #[arg(long, value_name = "FILE", value_parser = path_or_empty)]
    pub service_account_private_key_file: Option<PathBuf>,
    /// Range of Service addresses (taken for compatibility: nodes are never given addresses of it).
    #[arg(long, value_name = "CIDR", hide = true)]
    pub service_cluster_ip_range: Option<String>,
    /// Name of the cluster (taken for compatibility: only cloud providers use it, and there are none).
    #[arg(long, value_name = "NAME", hide = true)]
    pub cluster_name: Option<String>,
    /// How often everything is looked at although nothing happened; each controller takes up to twice as long. 0: never.
    #[arg(long, value_name = "DURATION", default_value = "12h", value_parser = parse_duration)]
    pub min_resync_period: Duration,
    /// How often namespaces that go away are looked at.
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = parse_duration)]
    pub namespace_sync_period: Duration,
    /// How often what namespaces use of their quotas is counted although nothing happened; 0: never.
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = parse_duration)]
    pub resource_quota_sync_period: Duration,
    /// The flags of the HorizontalPodAutoscaler controller.
    #[command(flatten)]
    pub autoscaler: crate::autoscaler::Config,
    /// Reconciles at once, of each controller.
    #[arg(long, value_name = "N", default_value_t = 5)]
    pub concurrent_syncs: usize,
    /// Endpoints in a slice at most.
    #[arg(long, value_name = "N", default_value_t = 100)]
    pub max_endpoints_per_slice: usize,
    /// Each controller writes as its own service account of kube-system, for which upstream's roles are made.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true",
        default_value_t = true, action = ArgAction::Set)]
    pub use_service_account_credentials: bool,
    /// Work only where a claim is held; without it, this must be the only worker.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true",
        default_value_t = true, action = ArgAction::Set)]
    pub leader_elect: bool,
    /// Name of the claims, which are Leases in kube-system: workers of one name share the work.
    #[arg(long, value_name = "NAME", default_value = "trireme-controllers")]
    pub leader_elect_resource_name: String,
    /// One worker does all the work and the others wait, as with kube-controller-manager, instead of sharing it.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true",
        default_value_t = false, action = ArgAction::Set)]
    pub leader_elect_single: bool,
    /// In how many shards the namespaces are cut. The first worker of a cluster decides it for all.
    #[arg(long, value_name = "N", default_value_t = 128, value_parser = clap::value_parser!(u32).range(1..=4096))]
    pub shards: u32,
    /// A worker that gave no sign of life for this long loses its claim.
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = parse_duration)]
    pub claim_duration: Duration,
    /// A reaction to something older is a trace of its own.
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = parse_duration)]
    pub trace_window: Duration,
}

/// Controllers that run only where they are named.
const ON_REQUEST: [&str; 2] = ["bootstrap-signer", "token-cleaner"];
/// How often a kubelet with the usual flags renews its Lease.
const RENEWAL: Duration = Duration::from_secs(10);

impl Config {
    /// What may be set wrong, though it can be done.
    pub(crate) fn doubt(&self) -> Option<String> {
        let grace = self.node_monitor_grace_period;
        (grace < RENEWAL * 2).then(|| {
            format!(
                "--node-monitor-grace-period={grace:?} is short: kubelets renew their Leases every {RENEWAL:?} unless \
                 they are told otherwise (--node-lease-duration-seconds), so that one late renewal makes a node not ready"
            )
        })
    }

    /// How often a controller looks at everything: as upstream's reflectors not all at the same time.
    pub(crate) fn resync_period(&self) -> Option<Duration> {
        let least = self.min_resync_period;
        (!least.is_zero()).then(|| least.mul_f64(rand::random_range(1.0..2.0)))
    }

    /// Certificate and key of the authority that signs, if there is one. kubeadm names empty files where it is kept elsewhere.
    pub(crate) fn signing_files(&self) -> Option<(&Path, &Path)> {
        let (certificate, key) =
            (self.cluster_signing_cert_file.as_deref()?, self.cluster_signing_key_file.as_deref()?);
        let is_named = |file: &Path| !file.as_os_str().is_empty();
        (is_named(certificate) && is_named(key)).then_some((certificate, key))
    }

    /// The key that signs the tokens in Secrets, if there is one.
    pub(crate) fn token_key_file(&self) -> Option<&Path> {
        self.service_account_private_key_file.as_deref().filter(|file| !file.as_os_str().is_empty())
    }

    /// What this worker does, the same for all that do the same.
    pub(crate) fn list(&self) -> String {
        let left_out = [
            (self.root_ca_file.is_none(), "-root-ca-certificate-publisher"),
            (self.signing_files().is_none(), "-certificatesigningrequest-signing"),
            (!self.allocate_node_cidrs, "-nodeipam"),
            (self.token_key_file().is_none(), "-serviceaccount-token"),
        ];
        let left_out = left_out.iter().filter(|(is, _)| *is).map(|(_, name)| *name);
        let mut all: Vec<&str> = self.controllers.iter().map(String::as_str).chain(left_out).collect();
        all.sort_unstable();
        all.dedup();
        all.join(",")
    }

    /// Whether a controller of this name runs.
    #[must_use]
    pub fn enabled(&self, name: &str) -> bool {
        let is_it = |entry: &str| crate::catalog::resolve(entry) == Some(name);
        if self.controllers.iter().filter_map(|entry| entry.strip_prefix('-')).any(is_it) {
            return false;
        }
        let by_default = !ON_REQUEST.contains(&name);
        self.controllers.iter().any(|entry| (entry == "*" && by_default) || is_it(entry))
    }
}

/// An empty name is one, too.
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
    fn upstreams_flags_are_taken() {
        let config =
            parse(&["--allocate-node-cidrs=true", "--cluster-cidr=10.244.0.0/16", "--node-monitor-grace-period=40s"]);
        assert!(config.allocate_node_cidrs && config.leader_elect);
        assert_eq!(config.node_monitor_grace_period, Duration::from_secs(40));
        assert!(!parse(&["--leader-elect=false"]).leader_elect);
        assert_eq!(parse(&[]).node_monitor_grace_period, Duration::from_secs(50));
    }

    /// As `getControllerManagerCommand` of kubeadm 1.37 writes them.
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
    fn kubeadms_flags_are_taken() {
        let config = parse(&KUBEADM);
        assert!(config.serving.delegation.is_asked_for());
        assert!(config.serving.delegation.requestheader_client_ca_file.is_some());
        assert_eq!(config.serving.delegation.authorization_always_allow_paths, ["/healthz", "/readyz", "/livez"]);
        assert!(config.signing_files().is_some() && config.use_service_account_credentials);
        for name in ["bootstrap-signer", "token-cleaner", "deployment"] {
            assert!(config.enabled(name), "{name}");
        }
        assert!(!parse(&[]).enabled("bootstrap-signer") && !parse(&[]).serving.delegation.is_asked_for());
    }

    #[test]
    fn an_authority_that_is_kept_elsewhere_signs_nothing() {
        let config = parse(&["--cluster-signing-cert-file=", "--cluster-signing-key-file="]);
        assert_eq!(config.signing_files(), None);
        assert_eq!(config.list(), parse(&[]).list());
    }

    #[test]
    fn controllers_are_chosen_by_name() {
        assert!(parse(&[]).enabled("deployment"));
        assert!(!parse(&["--controllers=*,-deployment"]).enabled("deployment"));
        let one = parse(&["--controllers=garbage-collector-controller"]);
        assert!(one.enabled("garbage-collector") && !one.enabled("deployment"));
        for name in ["pvc-protection", "persistentvolumeclaim-protection-controller"] {
            let claims = "persistentvolumeclaim-protection";
            assert!(parse(&[&format!("--controllers={name}")]).enabled(claims));
            assert!(!parse(&[&format!("--controllers=*,-{name}")]).enabled(claims));
        }
    }

    #[test]
    fn workers_that_do_the_same_say_the_same() {
        let list = |flags: &[&str]| parse(flags).list();
        assert_eq!(list(&["--controllers=*,-ttl,-podgc"]), list(&["--controllers=-podgc,*,-ttl"]));
        assert_ne!(list(&[]), list(&["--controllers=deployment"]));
        assert_ne!(list(&[]), list(&["--root-ca-file=ca.crt"]));
    }

    #[test]
    fn everything_is_looked_at_seldom_and_not_at_once() {
        let hours = |flags: &[&str]| parse(flags).resync_period().map(|period| period.as_secs() / 3600);
        assert!((0..100).all(|_| hours(&[]).is_some_and(|hours| (12..24).contains(&hours))));
        assert_ne!(parse(&[]).resync_period(), parse(&[]).resync_period());
        assert_eq!(hours(&["--min-resync-period=0s"]), None);
    }

    #[test]
    fn a_grace_that_one_late_renewal_uses_up_is_doubted() {
        assert_eq!(parse(&[]).doubt(), None);
        assert_eq!(parse(&["--node-monitor-grace-period=20s"]).doubt(), None);
        assert!(parse(&["--node-monitor-grace-period=19s"]).doubt().is_some_and(|doubt| doubt.contains("=19s")));
    }
}
