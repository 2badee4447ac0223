//! Locates the API server and the credentials, from a kubeconfig, a service account or flags.

use std::path::{Path, PathBuf};

use trireme_service::kubeconfig::{File, User, load_data_or_file};
use url::Url;

use crate::error::Error;

/// Flags of every component that talks to an API server.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct ClientArgs {
    /// Path to the kubeconfig file. Defaults to the Pod's service account.
    #[arg(long, value_name = "FILE")]
    pub kubeconfig: Option<PathBuf>,
    /// Address of the API server; overrides the kubeconfig.
    #[arg(long, value_name = "URL")]
    pub master: Option<String>,
    /// Comma-separated gRPC endpoints of the API server, such as https://10.0.0.1:6444. Without them, the REST API is
    /// used.
    #[arg(long, value_name = "URL")]
    pub resources_endpoint: Option<String>,
    /// Requests per second to the API server. Unset or negative: no client-side limit.
    #[arg(long, value_name = "N")]
    pub kube_api_qps: Option<f64>,
    /// Burst size above --kube-api-qps.
    #[arg(long, value_name = "N")]
    pub kube_api_burst: Option<u32>,
    /// Annotate each Event with its trace ID, as trireme.dev/trace-id.
    #[arg(long)]
    pub event_trace_ids: bool,
}

/// Where a bearer token comes from.
#[derive(Clone, PartialEq, Eq)]
pub enum Token {
    /// A fixed token.
    Fixed(String),
    /// A file that is reread once the cached token is a minute old.
    File(PathBuf),
}

impl std::fmt::Debug for Token {
    /// Never prints the token.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Fixed(_) => f.write_str("Fixed"),
            Self::File(path) => f.debug_tuple("File").field(path).finish(),
        }
    }
}

/// Everything needed to reach an API server.
#[derive(Clone)]
pub struct Config {
    /// Kubernetes' REST API.
    pub server: Url,
    /// The gRPC endpoint, if this component uses it.
    pub resources_endpoint: Option<String>,
    /// The CAs that sign the server's certificate (PEM).
    pub certificate_authority: Option<Vec<u8>>,
    /// Client certificate and key (PEM).
    pub identity: Option<(Vec<u8>, Vec<u8>)>,
    /// The files that `identity` was read from. The client reconnects with their new contents when they change.
    pub identity_files: Option<(PathBuf, PathBuf)>,
    /// Bearer token.
    pub token: Option<Token>,
    /// The name in the server's certificate, if it is not the host of the address.
    pub tls_server_name: Option<String>,
    /// Do not verify the server's certificate.
    pub insecure_skip_tls_verify: bool,
    /// Namespace of the kubeconfig's context.
    pub namespace: Option<String>,
    /// The first word of the user agent is the field manager of writes.
    pub user_agent: String,
    /// Requests per second, or `None` for no client-side limit.
    pub qps: Option<f64>,
    /// The burst size above that rate.
    pub burst: u32,
    /// Log the server's warnings.
    pub warnings: bool,
    /// Annotate Events with their trace ID.
    pub event_trace_ids: bool,
}

impl std::fmt::Debug for Config {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Config")
            .field("server", &self.server.as_str())
            .field("resources_endpoint", &self.resources_endpoint)
            .field("certificate", &self.identity.is_some())
            .field("token", &self.token.is_some())
            .finish_non_exhaustive()
    }
}

const SERVICE_ACCOUNT_DIR: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

impl Config {
    /// Builds the configuration from flags. `component` starts the user agent, as in "kube-scheduler".
    ///
    /// # Errors
    /// The kubeconfig is unreadable or invalid.
    pub fn from_args(args: &ClientArgs, component: &str) -> Result<Self, Error> {
        let mut config = match &args.kubeconfig {
            Some(path) => Self::from_kubeconfig(path, args.resources_endpoint.clone())?,
            None => Self { resources_endpoint: args.resources_endpoint.clone(), ..Self::in_cluster()? },
        };
        if let Some(master) = &args.master {
            config.server = parse_url(master)?;
        }
        let architecture = trireme_machinery::go::architecture();
        config.user_agent = format!("{component}/v{} (linux/{architecture}) trireme", env!("CARGO_PKG_VERSION"));
        config.qps = args.kube_api_qps.filter(|q| *q > 0.0);
        config.burst = args.kube_api_burst.unwrap_or(30);
        config.event_trace_ids = args.event_trace_ids;
        Ok(config)
    }

    /// Reads the current context of a kubeconfig file.
    ///
    /// # Errors
    /// The file cannot be read or is not a kubeconfig this client can use.
    pub fn from_kubeconfig(path: impl AsRef<Path>, resources_endpoint: Option<String>) -> Result<Self, Error> {
        let path = path.as_ref();
        let text = read(path)?;
        let base = path.parent().unwrap_or(Path::new("."));
        Self::parse(&text, base, resources_endpoint).map_err(|e| match e {
            Error::Config(reason) => Error::Config(format!("kubeconfig {}: {reason}", path.display())),
            other => other,
        })
    }

    pub(crate) fn parse(text: &[u8], base: &Path, resources_endpoint: Option<String>) -> Result<Self, Error> {
        let File { clusters, users, contexts, current_context } = File::parse(text).map_err(Error::Config)?;
        let missing = |list: &str, name: &str| Error::Config(format!("{list} has no {name:?}"));
        let context = contexts.into_iter().find(|entry| entry.name == current_context);
        let context = context.ok_or_else(|| missing("contexts", &current_context))?.context;
        let cluster = clusters.into_iter().find(|entry| entry.name == context.cluster);
        let cluster = cluster.ok_or_else(|| missing("clusters", &context.cluster))?.cluster;
        let user = match context.user.as_str() {
            "" => User::default(),
            name => users.into_iter().find(|entry| entry.name == name).ok_or_else(|| missing("users", name))?.user,
        };
        let auth_kinds = [
            ("as", user.impersonated.is_some()),
            ("exec", user.exec.is_some()),
            ("auth-provider", user.auth_provider.is_some()),
            ("username", !user.username.is_empty()),
        ];
        if let Some((unsupported, _)) = auth_kinds.into_iter().find(|(_, is_set)| *is_set) {
            return Err(Error::Config(format!(
                "users of kind {unsupported} are not supported: use a client certificate or a token"
            )));
        }
        let load = |field: &str, data: &str, file: &str| {
            load_data_or_file(data, file, base).map_err(|reason| Error::Config(format!("{field}: {reason}")))
        };
        let certificate = load("client-certificate", &user.client_certificate_data, &user.client_certificate)?;
        let key = load("client-key", &user.client_key_data, &user.client_key)?;
        let identity = match (certificate, key) {
            (Some(certificate), Some(key)) => Some((certificate, key)),
            (None, None) => None,
            _ => return Err(Error::Config("a client certificate and its key must be specified together".into())),
        };
        let is_inline = !user.client_certificate_data.is_empty() || !user.client_key_data.is_empty();
        let identity_files = (identity.is_some() && !is_inline)
            .then(|| (base.join(&user.client_certificate), base.join(&user.client_key)));
        let token = match non_empty(user.token_file) {
            Some(file) => Some(Token::File(base.join(file))),
            None => non_empty(user.token).map(Token::Fixed),
        };
        let ca = load("certificate-authority", &cluster.certificate_authority_data, &cluster.certificate_authority)?;
        Ok(Self {
            resources_endpoint,
            certificate_authority: ca,
            identity,
            identity_files,
            token,
            tls_server_name: non_empty(cluster.tls_server_name),
            insecure_skip_tls_verify: cluster.insecure_skip_tls_verify,
            namespace: non_empty(context.namespace),
            ..Self::for_server(non_empty(cluster.server).as_deref().unwrap_or("http://localhost:8080"))?
        })
    }

    /// An anonymous client of the server at this URL, which trusts no CA yet.
    ///
    /// # Errors
    /// The URL is invalid.
    pub fn for_server(url: &str) -> Result<Self, Error> {
        Ok(Self {
            server: parse_url(url)?,
            resources_endpoint: None,
            certificate_authority: None,
            identity: None,
            identity_files: None,
            token: None,
            tls_server_name: None,
            insecure_skip_tls_verify: false,
            namespace: None,
            user_agent: default_user_agent(),
            qps: None,
            burst: 30,
            warnings: true,
            event_trace_ids: false,
        })
    }

    /// The service account of the Pod this runs in.
    ///
    /// # Errors
    /// This does not run in a Pod.
    pub fn in_cluster() -> Result<Self, Error> {
        let (Ok(host), Ok(port)) = (std::env::var("KUBERNETES_SERVICE_HOST"), std::env::var("KUBERNETES_SERVICE_PORT"))
        else {
            return Err(Error::Config("no --kubeconfig given and not running in a Pod".into()));
        };
        let host = if host.contains(':') { format!("[{host}]") } else { host };
        let directory = Path::new(SERVICE_ACCOUNT_DIR);
        let namespace = read(&directory.join("namespace")).ok().and_then(|n| String::from_utf8(n).ok());
        Ok(Self {
            certificate_authority: Some(read(&directory.join("ca.crt"))?),
            token: Some(Token::File(directory.join("token"))),
            namespace,
            ..Self::for_server(&format!("https://{host}:{port}"))?
        })
    }

    /// Authenticates with the certificate and key in one PEM file, and with nothing else.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn with_certificate_file(self, file: &Path) -> Result<Self, Error> {
        let pem = read(file)?;
        let identity_files = Some((file.to_owned(), file.to_owned()));
        Ok(Self { identity: Some((pem.clone(), pem)), identity_files, token: None, ..self })
    }

    /// Disables the logging of warnings, for a component that uses deprecated kinds on purpose.
    #[must_use]
    pub fn without_warnings(mut self) -> Self {
        self.warnings = false;
        self
    }
}

fn default_user_agent() -> String {
    format!("trireme/v{}", env!("CARGO_PKG_VERSION"))
}

fn parse_url(text: &str) -> Result<Url, Error> {
    let text = if text.contains("://") { text.to_owned() } else { format!("https://{text}") };
    Url::parse(&text).map_err(|e| Error::Config(format!("{text:?} is not a valid URL: {e}")))
}

pub(crate) fn read(path: &Path) -> Result<Vec<u8>, Error> {
    std::fs::read(path).map_err(|e| Error::Config(format!("cannot read {}: {e}", path.display())))
}

/// `None` for an empty string.
fn non_empty(text: String) -> Option<String> {
    Some(text).filter(|text| !text.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    const KUBECONFIG: &str = r"
apiVersion: v1
kind: Config
current-context: b
clusters:
- {name: c, cluster: {server: 'https://10.0.0.1:6443', certificate-authority-data: Y2E=}}
contexts:
- {name: a, context: {cluster: x, user: z}}
- {name: b, context: {cluster: c, user: u, namespace: blue}}
users:
- {name: u, user: {token: secret}}
";

    #[test]
    fn uses_the_current_context() {
        let config = Config::parse(KUBECONFIG.as_bytes(), Path::new("/"), None).unwrap();
        assert_eq!(config.server.as_str(), "https://10.0.0.1:6443/");
        assert_eq!(config.certificate_authority.as_deref(), Some(&b"ca"[..]));
        assert_eq!(config.token, Some(Token::Fixed("secret".into())));
        assert_eq!(config.namespace.as_deref(), Some("blue"));
    }

    #[test]
    fn error_names_the_missing_entry() {
        let broken = KUBECONFIG.replace("current-context: b", "current-context: a");
        let error = Config::parse(broken.as_bytes(), Path::new("/"), None).unwrap_err();
        assert_eq!(error.to_string(), "clusters has no \"x\"");
    }

    /// Otherwise a component would act with more rights than it was meant to have.
    #[test]
    fn impersonation_is_rejected_not_ignored() {
        let other = KUBECONFIG.replace("token: secret", "token: secret, as: bob");
        let error = Config::parse(other.as_bytes(), Path::new("/"), None).unwrap_err();
        assert!(error.to_string().contains("as are not supported"), "{error}");
    }
}
