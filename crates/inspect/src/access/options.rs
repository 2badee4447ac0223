//! The connection flags, named as in kubectl.

use std::path::PathBuf;
use std::time::Duration;

/// Selects the cluster and the credentials.
#[derive(clap::Args, Debug, Clone, Default)]
pub struct ConnectionFlags {
    /// Path to the kubeconfig file; defaults to `$KUBECONFIG`, then `~/.kube/config`.
    #[arg(long, value_name = "FILE")]
    pub kubeconfig: Option<PathBuf>,
    /// Kubeconfig context to use.
    #[arg(long, value_name = "NAME")]
    pub context: Option<String>,
    /// Kubeconfig cluster to use.
    #[arg(long, value_name = "NAME")]
    pub cluster: Option<String>,
    /// Kubeconfig user to use.
    #[arg(long, value_name = "NAME")]
    pub user: Option<String>,
    /// Namespace of the object; defaults to the context's.
    #[arg(short, long, value_name = "NAME")]
    pub namespace: Option<String>,
    /// Address of the API server; overrides the kubeconfig.
    #[arg(short, long, value_name = "URL")]
    pub server: Option<http::Uri>,
    /// User to impersonate.
    #[arg(long = "as", value_name = "USER")]
    pub impersonate: Option<String>,
    /// Group to impersonate; may be repeated.
    #[arg(long = "as-group", value_name = "GROUP")]
    pub impersonate_groups: Vec<String>,
    /// Bearer token to use instead of the kubeconfig's credentials.
    #[arg(long)]
    pub token: Option<String>,
    /// Timeout of each request, such as `30s`; 0 means none.
    #[arg(long, value_name = "DURATION", value_parser = parse_timeout)]
    pub request_timeout: Option<Duration>,
}

/// As in kubectl, a bare number means seconds.
fn parse_timeout(text: &str) -> Result<Duration, String> {
    let with_unit = || trireme_service::args::parse_duration(text).map_err(|error| error.to_string());
    text.parse().map(Duration::from_secs).or_else(|_| with_unit())
}
