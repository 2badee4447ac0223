//! Flags: kube-apiserver's names and defaults, and a few Trireme-specific ones.

mod accepted;
mod audit;
mod authorization;
mod enabled;
mod listeners;
mod testing;
mod tokens;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgAction, Parser};
use trireme_bus::BusArgs;
use trireme_service::CommonArgs;
use trireme_service::args::parse_duration;

pub(crate) use audit::{AuditArgs, AuditMode, BackendOptions, Rotation};
pub(crate) use authorization::AuthorizationArgs;
pub(crate) use enabled::Gates;
pub(crate) use listeners::ListenerArgs;
pub(crate) use testing::TestingArgs;
pub(crate) use tokens::TokenArgs;

use accepted::IgnoredArgs;
use enabled::ApiEnablementArgs;

use crate::error::Error;

/// The maximum lifetime that can be requested for a service account token.
const MAX_TOKEN_LIFETIME: Duration = Duration::from_secs(1 << 32);

/// The API server's flags.
#[derive(Debug, Clone, Parser)]
#[command(name = "trireme-apiserver", version, about = "Kubernetes API server")]
pub struct Config {
    /// Comma-separated client URLs of the store members.
    #[arg(long, value_delimiter = ',', default_value = "http://127.0.0.1:2379")]
    pub(crate) etcd_servers: Vec<String>,
    /// CA bundle for verifying the store.
    #[arg(long)]
    pub(crate) etcd_cafile: Option<PathBuf>,
    /// Client certificate for the store.
    #[arg(long)]
    pub(crate) etcd_certfile: Option<PathBuf>,
    /// Private key of --etcd-certfile.
    #[arg(long)]
    pub(crate) etcd_keyfile: Option<PathBuf>,
    /// Prefix of all keys in the store.
    #[arg(long, default_value = "/registry")]
    pub(crate) etcd_prefix: String,
    /// Number of objects of a collection that are deleted concurrently. Concurrent deletions share the store's fsyncs.
    #[arg(long, default_value_t = 32)]
    pub(crate) delete_collection_workers: usize,
    /// Store the user of each write with its revision, and serve the change feed that the recorder reads.
    #[arg(long, default_value_t = false, action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) enable_change_feed: bool,
    /// Interval between compactions of old revisions, which come sooner if the store is filling up; 0 disables compaction.
    #[arg(long, default_value = "5m", value_parser = parse_duration)]
    pub(crate) etcd_compaction_interval: Duration,
    /// Timeout of the store's liveness check.
    #[arg(long, default_value = "2s", value_parser = parse_duration)]
    pub(crate) etcd_healthcheck_timeout: Duration,
    /// Timeout of the store's readiness check.
    #[arg(long, default_value = "2s", value_parser = parse_duration)]
    pub(crate) etcd_readycheck_timeout: Duration,

    /// The address to serve HTTPS on.
    #[arg(long, default_value_t = IpAddr::V4(Ipv4Addr::UNSPECIFIED))]
    pub(crate) bind_address: IpAddr,
    /// The port to serve HTTPS on.
    #[arg(long, default_value_t = 6443)]
    pub(crate) secure_port: u16,
    /// The address at which other members of the cluster reach this server.
    #[arg(long)]
    pub(crate) advertise_address: Option<IpAddr>,
    /// Whether this server maintains its entry in the endpoints of the kubernetes Service.
    #[arg(long, value_enum, default_value_t = EndpointReconciler::Lease)]
    pub(crate) endpoint_reconciler_type: EndpointReconciler,
    /// The serving certificate.
    #[arg(long)]
    pub(crate) tls_cert_file: Option<PathBuf>,
    /// Private key of --tls-cert-file.
    #[arg(long)]
    pub(crate) tls_private_key_file: Option<PathBuf>,
    /// A directory with apiserver.crt and apiserver.key, used without --tls-cert-file.
    #[arg(long)]
    pub(crate) cert_dir: Option<PathBuf>,
    /// CA bundle for authenticating client certificates.
    #[arg(long)]
    pub(crate) client_ca_file: Option<PathBuf>,
    /// The port of the gRPC listener; 0 picks a free one. So does the default if it is taken and --secure-port is set.
    #[arg(long, default_value_t = 6444)]
    pub(crate) resources_port: u16,
    /// Whether a free port may replace a taken `resources_port`.
    #[arg(skip)]
    pub(crate) may_move_resources_port: bool,
    /// The flags as `/flagz` shows them.
    #[arg(skip)]
    pub(crate) flag_values: std::collections::BTreeMap<String, String>,
    /// Connection and serving flags.
    #[command(flatten)]
    pub(crate) listeners: ListenerArgs,
    /// Feature gates and enabled APIs.
    #[command(flatten)]
    pub(crate) enabled: ApiEnablementArgs,

    /// A CSV file of bearer tokens: token,user,uid,"group,group".
    #[arg(long)]
    pub(crate) token_auth_file: Option<PathBuf>,
    /// Treat requests without credentials as system:anonymous. Enabled by default.
    #[arg(long, action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) anonymous_auth: Option<bool>,
    /// OpenID Connect and token webhook flags.
    #[command(flatten)]
    pub(crate) tokens: TokenArgs,
    /// Public keys for verifying service account tokens.
    #[arg(long)]
    pub(crate) service_account_key_file: Vec<PathBuf>,
    /// Private key for signing service account tokens.
    #[arg(long)]
    pub(crate) service_account_signing_key_file: Option<PathBuf>,
    /// Accepted issuers of service account tokens. The first is the issuer of new tokens.
    #[arg(long, value_delimiter = ',', default_value = "https://kubernetes.default.svc.cluster.local")]
    pub(crate) service_account_issuer: Vec<String>,
    /// The JWKS URI to publish. Defaults to the issuer's own.
    #[arg(long)]
    pub(crate) service_account_jwks_uri: Option<String>,
    /// Maximum lifetime of a service account token; 0 means no limit.
    #[arg(long, default_value = "0s", value_parser = parse_duration)]
    pub(crate) service_account_max_token_expiration: Duration,
    /// Extend the lifetime of Pods' tokens, for clients that do not reload them.
    #[arg(long, default_value_t = true, action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) service_account_extend_token_expiration: bool,
    /// Token audiences that identify the API server. Defaults to the issuers.
    #[arg(long, value_delimiter = ',')]
    pub(crate) api_audiences: Vec<String>,
    /// Authorization flags.
    #[command(flatten)]
    pub(crate) authorization: AuthorizationArgs,

    /// CA bundle for verifying front proxies.
    #[arg(long)]
    pub(crate) requestheader_client_ca_file: Option<PathBuf>,
    /// Allowed common names of front proxy certificates. Empty allows any.
    #[arg(long, value_delimiter = ',')]
    pub(crate) requestheader_allowed_names: Vec<String>,
    /// Request headers that carry the user name.
    #[arg(long, value_delimiter = ',')]
    pub(crate) requestheader_username_headers: Vec<String>,
    /// Request headers that carry the user's UID.
    #[arg(long, value_delimiter = ',')]
    pub(crate) requestheader_uid_headers: Vec<String>,
    /// Request headers that carry the user's groups.
    #[arg(long, value_delimiter = ',')]
    pub(crate) requestheader_group_headers: Vec<String>,
    /// Prefixes of request headers that carry extra user attributes.
    #[arg(long, value_delimiter = ',')]
    pub(crate) requestheader_extra_headers_prefix: Vec<String>,
    /// Client certificate for aggregated API servers.
    #[arg(long)]
    pub(crate) proxy_client_cert_file: Option<PathBuf>,
    /// Private key of --proxy-client-cert-file.
    #[arg(long)]
    pub(crate) proxy_client_key_file: Option<PathBuf>,
    /// Do not forward redirects from aggregated API servers to clients.
    #[arg(long, default_value_t = true, action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) aggregator_reject_forwarding_redirect: bool,

    /// One or two CIDR ranges for Services' cluster IPs.
    #[arg(long, value_delimiter = ',', default_value = "10.96.0.0/16")]
    pub(crate) service_cluster_ip_range: Vec<String>,
    /// Port range for NodePort Services.
    #[arg(long, default_value = "30000-32767")]
    pub(crate) service_node_port_range: String,

    /// Client certificate for kubelets.
    #[arg(long)]
    pub(crate) kubelet_client_certificate: Option<PathBuf>,
    /// Private key of --kubelet-client-certificate.
    #[arg(long)]
    pub(crate) kubelet_client_key: Option<PathBuf>,
    /// The CA of the kubelets' serving certificates.
    #[arg(long)]
    pub(crate) kubelet_certificate_authority: Option<PathBuf>,
    /// Node address types for connecting to kubelets, in order of preference.
    #[arg(long, value_delimiter = ',', default_value = "Hostname,InternalDNS,InternalIP,ExternalDNS,ExternalIP")]
    pub(crate) kubelet_preferred_address_types: Vec<String>,
    /// The kubelet port of nodes that report none.
    #[arg(long, default_value_t = 10250)]
    pub(crate) kubelet_port: u16,
    /// Timeout of requests to kubelets.
    #[arg(long, default_value = "5s", value_parser = parse_duration)]
    pub(crate) kubelet_timeout: Duration,

    /// EncryptionConfiguration file: which resources are encrypted at rest, and how.
    #[arg(long)]
    pub(crate) encryption_provider_config: Option<PathBuf>,
    /// Admission plugins to enable in addition to the defaults.
    #[arg(long, value_delimiter = ',')]
    pub(crate) enable_admission_plugins: Vec<String>,
    /// Default admission plugins to disable.
    #[arg(long, value_delimiter = ',')]
    pub(crate) disable_admission_plugins: Vec<String>,
    /// AdmissionConfiguration file with the plugins' settings.
    #[arg(long)]
    pub(crate) admission_control_config_file: Option<PathBuf>,
    /// Default time, in seconds, for which Pods tolerate a node that is not ready.
    #[arg(long, default_value_t = 300)]
    pub(crate) default_not_ready_toleration_seconds: i64,
    /// Default time, in seconds, for which Pods tolerate an unreachable node.
    #[arg(long, default_value_t = 300)]
    pub(crate) default_unreachable_toleration_seconds: i64,
    /// Whether privileged containers are allowed.
    #[arg(long, default_value_t = true, action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) allow_privileged: bool,
    /// Authenticate with bootstrap tokens, which are Secrets in `kube-system`.
    #[arg(long, default_value_t = false, action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) enable_bootstrap_token_auth: bool,
    /// Retention period of Events.
    #[arg(long, default_value = "1h", value_parser = parse_duration)]
    pub(crate) event_ttl: Duration,
    /// Time, in seconds, for which new Events reuse one store lease.
    #[arg(long, default_value_t = 60)]
    pub(crate) lease_reuse_duration_seconds: u64,
    /// Default timeout of a request.
    #[arg(long, default_value = "1m", value_parser = parse_duration)]
    pub(crate) request_timeout: Duration,
    /// Minimum timeout of a watch, in seconds. Each watch gets a random timeout of up to twice this.
    #[arg(long, default_value_t = 1800)]
    pub(crate) min_request_timeout: u64,
    /// Queue requests by API Priority and Fairness. If false, requests above the limits are rejected.
    #[arg(long, default_value_t = true, action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) enable_priority_and_fairness: bool,
    /// Maximum number of concurrent read requests. With priority and fairness, it is added to the shared total.
    #[arg(long, default_value_t = 400)]
    pub(crate) max_requests_inflight: usize,
    /// Maximum number of concurrent write requests. With priority and fairness, it is added to the shared total.
    #[arg(long, default_value_t = 200)]
    pub(crate) max_mutating_requests_inflight: usize,

    /// Audit flags.
    #[command(flatten)]
    pub(crate) audit: AuditArgs,
    /// Bus connection flags.
    #[command(flatten)]
    pub(crate) bus: BusArgs,
    /// Maximum age of a write whose trace is continued; work caused by an older write starts a new trace.
    #[arg(long, default_value = "10m", value_parser = parse_duration)]
    pub(crate) trace_window: Duration,
    /// With `full`, every write keeps its spans of the store and the bus, and not only a user's, a slow or a failed one.
    #[arg(long, value_name = "DETAIL", default_value = "compact", value_parser = ["compact", "full"])]
    #[arg(env = "TRIREME_TRACE_DETAIL")]
    pub(crate) trace_detail: String,

    /// The API for tests.
    #[command(flatten)]
    pub(crate) testing: TestingArgs,

    /// Upstream flags that are accepted and ignored.
    #[command(flatten)]
    #[allow(dead_code, reason = "the flags are accepted and ignored")]
    pub(crate) accepted: IgnoredArgs,
    /// Flags that every service has.
    #[command(flatten)]
    pub(crate) common: CommonArgs,
}

/// How the endpoints of the kubernetes Service are maintained.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum EndpointReconciler {
    /// Each server is an endpoint for as long as it renews its identity Lease.
    Lease,
    /// This server does not maintain the endpoints.
    None,
}

// === impl Config ===

impl Config {
    /// The HTTPS listen address.
    pub(crate) fn rest_address(&self) -> SocketAddr {
        SocketAddr::new(self.bind_address, self.secure_port)
    }

    /// Rejects incompatible flags.
    pub(crate) fn validate(&self) -> Result<(), Error> {
        if self.enable_priority_and_fairness && self.total_inflight_limit() == 0 {
            let flags = "--max-requests-inflight and --max-mutating-requests-inflight";
            return Err(Error::InvalidFlag(format!("{flags} must add up to a positive number")));
        }
        self.enabled.validate(self.enable_priority_and_fairness).map_err(Error::InvalidFlag)?;
        let max_expiration = self.service_account_max_token_expiration;
        if !max_expiration.is_zero() && !(Duration::from_secs(3600)..=MAX_TOKEN_LIFETIME).contains(&max_expiration) {
            let reason = "the service-account-max-token-expiration must be between 1 hour and 2^32 seconds";
            return Err(Error::InvalidFlag(reason.to_owned()));
        }
        match &self.service_account_jwks_uri {
            Some(uri) if !uri.is_empty() && !uri.starts_with("https://") => {
                Err(Error::InvalidFlag(format!("service-account-jwks-uri requires https scheme, parsed as: {uri}")))
            }
            _ => Ok(()),
        }
    }

    /// The process's common flags, with the shutdown timeout extended by the time that the server keeps serving after a
    /// signal.
    #[must_use]
    pub(crate) fn process_args(&self) -> CommonArgs {
        let shutdown_timeout = self.common.shutdown_timeout.saturating_add(self.shutdown_period());
        CommonArgs { shutdown_timeout, ..self.common.clone() }
    }

    /// The maximum time that the server keeps serving after a termination signal.
    pub(crate) fn shutdown_period(&self) -> Duration {
        let drain = if self.listeners.shutdown_send_retry_after { self.request_timeout } else { Duration::ZERO };
        self.listeners.shutdown_delay_duration.saturating_add(drain)
    }

    /// The total number of concurrent requests, reads and writes together.
    pub(crate) fn total_inflight_limit(&self) -> usize {
        self.max_requests_inflight.saturating_add(self.max_mutating_requests_inflight)
    }

    /// The gRPC listen address.
    pub(crate) fn resources_address(&self) -> SocketAddr {
        SocketAddr::new(self.bind_address, self.resources_port)
    }

    /// Takes the serving certificate from `--cert-dir`, unless one is specified.
    pub(crate) fn apply_cert_dir(&mut self) {
        if let (Some(dir), None, None) = (&self.cert_dir, &self.tls_cert_file, &self.tls_private_key_file) {
            self.tls_cert_file = Some(dir.join("apiserver.crt"));
            self.tls_private_key_file = Some(dir.join("apiserver.key"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fairness_needs_a_positive_inflight_limit() {
        let zero_limits = ["trireme-apiserver", "--max-requests-inflight=0", "--max-mutating-requests-inflight=0"];
        let reason = Config::try_parse_from(zero_limits).unwrap().validate().unwrap_err().to_string();
        assert!(reason.contains("must add up to a positive number"), "{reason}");
        let without_fairness = zero_limits.into_iter().chain(["--enable-priority-and-fairness=false"]);
        Config::try_parse_from(without_fairness).unwrap().validate().unwrap();
    }

    #[test]
    fn flags_match_upstream() {
        let config = Config::try_parse_from([
            "trireme-apiserver",
            "--etcd-servers=https://a:2379,https://b:2379",
            "--allow-privileged",
            "--anonymous-auth=false",
            "--authorization-mode=Node,RBAC",
            "--secure-port=0",
        ])
        .unwrap();
        assert_eq!(config.etcd_servers.len(), 2);
        assert!(config.allow_privileged && config.anonymous_auth == Some(false));
        assert_eq!(config.authorization.authorization_mode, ["Node", "RBAC"]);
        assert_eq!(config.service_cluster_ip_range, ["10.96.0.0/16"]);
    }

    /// As `getAPIServerCommand` of kubeadm 1.37 writes them.
    const KUBEADM: [&str; 28] = [
        "kube-apiserver",
        "--advertise-address=10.0.0.1",
        "--allow-privileged=true",
        "--authorization-mode=Node,RBAC",
        "--client-ca-file=/etc/kubernetes/pki/ca.crt",
        "--enable-admission-plugins=NodeRestriction",
        "--enable-bootstrap-token-auth=true",
        "--etcd-cafile=/etc/kubernetes/pki/etcd/ca.crt",
        "--etcd-certfile=/etc/kubernetes/pki/apiserver-etcd-client.crt",
        "--etcd-keyfile=/etc/kubernetes/pki/apiserver-etcd-client.key",
        "--etcd-servers=https://127.0.0.1:2379",
        "--kubelet-client-certificate=/etc/kubernetes/pki/apiserver-kubelet-client.crt",
        "--kubelet-client-key=/etc/kubernetes/pki/apiserver-kubelet-client.key",
        "--kubelet-preferred-address-types=InternalIP,ExternalIP,Hostname",
        "--proxy-client-cert-file=/etc/kubernetes/pki/front-proxy-client.crt",
        "--proxy-client-key-file=/etc/kubernetes/pki/front-proxy-client.key",
        "--requestheader-allowed-names=front-proxy-client",
        "--requestheader-client-ca-file=/etc/kubernetes/pki/front-proxy-ca.crt",
        "--requestheader-extra-headers-prefix=X-Remote-Extra-",
        "--requestheader-group-headers=X-Remote-Group",
        "--requestheader-username-headers=X-Remote-User",
        "--secure-port=6443",
        "--service-account-issuer=https://kubernetes.default.svc.cluster.local",
        "--service-account-key-file=/etc/kubernetes/pki/sa.pub",
        "--service-account-signing-key-file=/etc/kubernetes/pki/sa.key",
        "--service-cluster-ip-range=10.96.0.0/12",
        "--tls-cert-file=/etc/kubernetes/pki/apiserver.crt",
        "--tls-private-key-file=/etc/kubernetes/pki/apiserver.key",
    ];

    #[test]
    fn accepts_kubeadm_flags() {
        let config = Config::try_parse_from(KUBEADM).unwrap();
        config.validate().unwrap();
        assert!(config.enable_bootstrap_token_auth && config.allow_privileged);
        assert_eq!(config.enable_admission_plugins, ["NodeRestriction"]);
        assert_eq!(config.kubelet_preferred_address_types, ["InternalIP", "ExternalIP", "Hostname"]);
        assert_eq!(config.requestheader_allowed_names, ["front-proxy-client"]);
    }

    #[test]
    fn authorization_config_conflicts_with_legacy_flags() {
        let file = ["trireme-apiserver", "--authorization-config=a.yaml"];
        let config = Config::try_parse_from(file).unwrap();
        assert!(config.authorization.authorization_config.is_some(), "default values do not conflict");
        for flag in ["--authorization-mode=RBAC", "--authorization-webhook-version=v1"] {
            assert!(Config::try_parse_from([file[0], file[1], flag]).is_err(), "{flag}");
        }
    }
}
