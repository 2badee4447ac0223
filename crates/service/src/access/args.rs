//! Upstream's flags of delegated authentication and authorization.

use std::path::PathBuf;

use clap::{ArgAction, Args};

/// The flags for delegated authentication and authorization. Without the kubeconfigs, nothing is delegated.
#[derive(Clone, Debug, Default, Args)]
pub struct DelegationArgs {
    /// Kubeconfig for delegating authentication to the API server. With this flag or --authorization-kubeconfig,
    /// callers need permission to get the endpoint's path.
    #[arg(long, value_name = "FILE")]
    pub authentication_kubeconfig: Option<PathBuf>,
    /// Kubeconfig for delegating authorization to the API server. system:masters is always allowed.
    #[arg(long, value_name = "FILE")]
    pub authorization_kubeconfig: Option<PathBuf>,
    /// Do not read the client and front proxy CAs from the cluster; use only those given by flags.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true",
        default_value_t = false, action = ArgAction::Set)]
    pub authentication_skip_lookup: bool,
    /// Paths that need no authorization. A trailing * matches any suffix.
    #[arg(long, value_name = "PATH,…", value_delimiter = ',', default_value = "/healthz,/readyz,/livez",
        value_parser = parse_path)]
    pub authorization_always_allow_paths: Vec<String>,
    /// CA for verifying front proxies, which pass the user in headers. Read from the cluster by default.
    #[arg(long, value_name = "FILE")]
    pub requestheader_client_ca_file: Option<PathBuf>,
    /// Allowed common names of front proxy certificates. Empty allows any.
    #[arg(long, value_name = "NAME,…", value_delimiter = ',')]
    pub requestheader_allowed_names: Vec<String>,
    /// Request headers that carry the user name.
    #[arg(long, value_name = "HEADER,…", value_delimiter = ',', default_value = "x-remote-user")]
    pub requestheader_username_headers: Vec<String>,
    /// Request headers that carry the user's UID.
    #[arg(long, value_name = "HEADER,…", value_delimiter = ',')]
    pub requestheader_uid_headers: Vec<String>,
    /// Request headers that carry the user's groups.
    #[arg(long, value_name = "HEADER,…", value_delimiter = ',', default_value = "x-remote-group")]
    pub requestheader_group_headers: Vec<String>,
    /// Prefixes of request headers that carry extra user attributes.
    #[arg(long, value_name = "PREFIX,…", value_delimiter = ',', default_value = "x-remote-extra-")]
    pub requestheader_extra_headers_prefix: Vec<String>,
}

impl DelegationArgs {
    /// Whether delegation is configured.
    #[must_use]
    pub fn is_configured(&self) -> bool {
        self.authentication_kubeconfig.is_some() || self.authorization_kubeconfig.is_some()
    }
}

fn parse_path(text: &str) -> Result<String, String> {
    match text.strip_suffix('*').unwrap_or(text).contains('*') {
        true => Err(format!("only trailing * allowed in {text:?}")),
        false => Ok(text.to_owned()),
    }
}
