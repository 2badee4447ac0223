//! The connection flags, named as in kubectl.

use std::path::PathBuf;

/// Selects the cluster and the credentials.
#[derive(clap::Args, Debug, Clone, Default)]
pub(crate) struct ConnectionFlags {
    /// Path to the kubeconfig file; defaults to `$KUBECONFIG`, then `~/.kube/config`.
    #[arg(long, value_name = "FILE")]
    pub(crate) kubeconfig: Option<PathBuf>,
    /// Kubeconfig context to use.
    #[arg(long, value_name = "NAME")]
    pub(crate) context: Option<String>,
    /// Kubeconfig cluster to use.
    #[arg(long, value_name = "NAME")]
    pub(crate) cluster: Option<String>,
    /// Kubeconfig user to use.
    #[arg(long, value_name = "NAME")]
    pub(crate) user: Option<String>,
    /// Namespace of the object; defaults to the context's.
    #[arg(short, long, value_name = "NAME")]
    pub(crate) namespace: Option<String>,
    /// Address of the API server; overrides the kubeconfig.
    #[arg(short, long, value_name = "URL")]
    pub(crate) server: Option<http::Uri>,
    /// User to impersonate.
    #[arg(long = "as", value_name = "USER")]
    pub(crate) impersonate: Option<String>,
    /// Group to impersonate; may be repeated.
    #[arg(long = "as-group", value_name = "GROUP")]
    pub(crate) impersonate_groups: Vec<String>,
    /// Bearer token to use instead of the kubeconfig's credentials.
    #[arg(long)]
    pub(crate) token: Option<String>,
}
