//! Authorization flags.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use trireme_service::args::parse_duration;

/// Authorization flags: a configuration file, or the legacy flags.
#[derive(Debug, Clone, Args)]
pub(crate) struct AuthorizationArgs {
    /// Ordered list of authorizers: Node, RBAC, Webhook, AlwaysAllow, AlwaysDeny.
    #[arg(long, value_delimiter = ',', default_value = "Node,RBAC")]
    pub(crate) authorization_mode: Vec<String>,
    /// AuthorizationConfiguration file. It is reloaded when it changes.
    #[arg(long, conflicts_with_all = [
        "authorization_mode",
        "authorization_webhook_config_file",
        "authorization_webhook_version",
        "authorization_webhook_cache_authorized_ttl",
        "authorization_webhook_cache_unauthorized_ttl",
    ])]
    pub(crate) authorization_config: Option<PathBuf>,
    /// Kubeconfig file of the Webhook authorizer.
    #[arg(long)]
    pub(crate) authorization_webhook_config_file: Option<PathBuf>,
    /// Version of the SubjectAccessReview sent to the webhook: v1 or v1beta1.
    #[arg(long, default_value = "v1beta1")]
    pub(crate) authorization_webhook_version: String,
    /// How long to cache the webhook's "allowed" responses; 0 disables the cache.
    #[arg(long, default_value = "5m", value_parser = parse_duration)]
    pub(crate) authorization_webhook_cache_authorized_ttl: Duration,
    /// How long to cache the webhook's other responses; 0 disables the cache.
    #[arg(long, default_value = "30s", value_parser = parse_duration)]
    pub(crate) authorization_webhook_cache_unauthorized_ttl: Duration,
}
