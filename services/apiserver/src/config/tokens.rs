//! Flags of external token authenticators.

use std::path::PathBuf;
use std::time::Duration;

use trireme_service::args::parse_duration;

/// Upstream's flags for OpenID Connect issuers and the token webhook.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct TokenArgs {
    /// AuthenticationConfiguration file, for JWT issuers and anonymous access. It is reloaded when it changes.
    #[arg(long)]
    pub(crate) authentication_config: Option<PathBuf>,
    /// URL of the trusted OpenID Connect issuer.
    #[arg(long)]
    pub(crate) oidc_issuer_url: Option<String>,
    /// The audience that OIDC tokens must have.
    #[arg(long)]
    pub(crate) oidc_client_id: Option<String>,
    /// CA bundle for verifying the issuer. Defaults to the system's.
    #[arg(long)]
    pub(crate) oidc_ca_file: Option<PathBuf>,
    /// The claim with the user name. Defaults to sub.
    #[arg(long)]
    pub(crate) oidc_username_claim: Option<String>,
    /// Prefix of user names; - for none. Defaults to the issuer's URL and #, unless the claim is email.
    #[arg(long, allow_hyphen_values = true)]
    pub(crate) oidc_username_prefix: Option<String>,
    /// The claim with the user's groups.
    #[arg(long)]
    pub(crate) oidc_groups_claim: Option<String>,
    /// Prefix of group names.
    #[arg(long)]
    pub(crate) oidc_groups_prefix: Option<String>,
    /// Accepted signing algorithms. Defaults to RS256.
    #[arg(long, value_delimiter = ',')]
    pub(crate) oidc_signing_algs: Vec<String>,
    /// A claim that tokens must have, as claim=value. May be repeated.
    #[arg(long)]
    pub(crate) oidc_required_claim: Vec<String>,
    /// Kubeconfig file of the token authentication webhook.
    #[arg(long)]
    pub(crate) authentication_token_webhook_config_file: Option<PathBuf>,
    /// How long to cache the token webhook's responses.
    #[arg(long, default_value = "2m", value_parser = parse_duration)]
    pub(crate) authentication_token_webhook_cache_ttl: Duration,
    /// Version of the TokenReview sent to the webhook.
    #[arg(long, default_value = "v1beta1", value_parser = ["v1", "v1beta1"])]
    pub(crate) authentication_token_webhook_version: String,
}
