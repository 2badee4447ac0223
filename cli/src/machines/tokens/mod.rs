//! `trireme token`: creates, lists and deletes the tokens with which machines join.

mod prepare;

use std::{
    net::{IpAddr, Ipv4Addr},
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, anyhow, ensure};
use http::{Method, Uri};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use serde_json::json;
use trireme_cluster::spec::Ranges;
use trireme_inspect::access::{Api, ConnectionFlags};
use trireme_lifecycle::{
    membership::{
        enable,
        enrollment::{self, Enrollment},
    },
    worker::address,
};
use trireme_machine::state::{STATE_DIR, StateDir, ca_hash::ClusterCa};
use trireme_proto::trireme::agent::v1::OpenControlPlaneRequest;

use self::prepare::Overrides;
use super::token::{self, Token};
use crate::ui::{kubeconfig, operation, state_dir, terminal};

/// The client's default suits a diagnosis, but a write on a busy machine can take longer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
const SECRETS: &str = "/api/v1/namespaces/kube-system/secrets";
const SECRET_TYPE: &str = "bootstrap.kubernetes.io/token";
/// The group that `rbac.yaml` lets join.
const GROUP: &str = "system:bootstrappers:trireme";

/// The subcommands.
#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// Creates a token and prints the `trireme join` command that uses it.
    Create(Create),
    /// Lists the tokens' IDs and expiry times.
    List(Target),
    /// Deletes a token. Machines that have joined with it are not affected.
    Delete {
        /// The token, or its first six characters.
        id: String,
        #[command(flatten)]
        target: Target,
    },
}

/// Selects the cluster.
#[derive(clap::Args)]
pub(crate) struct Target {
    /// State directory of a cluster on this host [default: .trireme if it exists, else the cluster of the kubeconfig].
    #[arg(long, value_name = "DIR", conflicts_with_all = ["kubeconfig", "context"])]
    state_dir: Option<PathBuf>,
    /// Kubeconfig of a remote cluster, such as one installed with the Helm chart.
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// Kubeconfig context to use.
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
}

/// The options of `token create`.
#[derive(clap::Args)]
pub(crate) struct Create {
    #[command(flatten)]
    target: Target,
    /// Create a token with which machines join the control plane. The first one restarts this host's control plane.
    #[arg(long, conflicts_with_all = ["kubeconfig", "context"])]
    control_plane: bool,
    /// How long the token is valid; 0 means it never expires.
    #[arg(long, value_name = "DURATION", default_value = "24h", value_parser = crate::ui::arguments::parse_duration)]
    ttl: Duration,
    /// API server address for other machines [default: the previous address, else this host's, or the kubeconfig's
    /// server].
    #[arg(long, value_name = "HOST[:PORT]")]
    address: Option<String>,
    /// Pod CIDR of the cluster, or one of each family (comma-separated) [default: the previous value, else 10.244.0.0/16].
    #[arg(long, value_name = "CIDR")]
    pod_cidr: Option<Ranges>,
    /// Address of the API server's gRPC endpoint for other machines, which lets their spans join traces [default: the
    /// previous value, or that of a cluster on this host].
    #[arg(long, value_name = "HOST:PORT", value_parser = address::parse_server)]
    resources_endpoint: Option<Uri>,
}

pub(crate) fn run(command: &Command) -> anyhow::Result<()> {
    trireme_machine::runtime()?.block_on(async {
        match command {
            Command::Create(options) => create(options).await,
            Command::List(target) => list(&target.open().await?.0).await,
            Command::Delete { id, target } => {
                let id = token::parse_id(id)?;
                delete(&target.open().await?.0, id).await?;
                terminal::line(format_args!("token {id} deleted"))
            }
        }
    })
}

impl Target {
    /// A client, and the state directory if the cluster is on this host.
    async fn open(&self) -> anyhow::Result<(Api, Option<StateDir>)> {
        let cluster_state =
            |directory: &Path| StateDir::existing(directory).filter(|state| state.kubeconfig().exists());
        let local = match &self.state_dir {
            Some(directory) => Some(
                cluster_state(directory).with_context(|| format!("there is no cluster in {}", directory.display()))?,
            ),
            None if self.kubeconfig.is_some() || self.context.is_some() => None,
            None => cluster_state(STATE_DIR.as_ref()),
        };
        let kubeconfig = local.as_ref().map(StateDir::kubeconfig).or_else(|| self.kubeconfig.clone());
        let context = self.context.clone().or_else(|| kubeconfig::own_context(local.as_ref()?));
        // The kubeconfig of `trireme up` is in its state directory.
        let local = local.or_else(|| {
            let first =
                kubeconfig.clone().or_else(|| std::env::split_paths(&std::env::var_os("KUBECONFIG")?).next())?;
            cluster_state(first.canonicalize().ok()?.parent()?).filter(|state| matches!(state.cluster(), Ok(Some(_))))
        });
        let is_current = self.kubeconfig.is_none() && self.context.is_none();
        let local = local.or_else(|| cluster_state(kubeconfig::current_cluster()?.root()).filter(|_| is_current));
        let access = ConnectionFlags { kubeconfig, context, ..ConnectionFlags::default() };
        let api = Api::open(&access).await.map_err(|outcome| anyhow!("{outcome}"))?;
        Ok((api.with_timeout(REQUEST_TIMEOUT), local))
    }
}

async fn create(options: &Create) -> anyhow::Result<()> {
    let (api, local) = options.target.open().await?;
    local.as_ref().map_or(Ok(()), |state| state_dir::check_access(state.root()))?;
    if local.as_ref().is_some_and(StateDir::is_rootless) {
        anyhow::bail!("other machines cannot join a cluster without root; start a cluster with sudo");
    }
    // Nodes that have joined follow the gateway's address, so it changes only on request.
    let previous = local.as_ref().and_then(|state| std::fs::read_to_string(state.join_address_file()).ok());
    let member = local.as_ref().map(StateDir::cluster).transpose()?.flatten().and_then(|cluster| cluster.member);
    let previous = previous.or(member.map(|member| member.address.to_string()));
    let server = advertised_url(
        options.address.as_deref().or(previous.as_deref().map(str::trim)),
        &api.server,
        local.is_some(),
    )?;
    let expiration = Some(options.ttl).filter(|ttl| !ttl.is_zero()).map(|ttl| Timestamp::now().checked_add(ttl));
    let expiration = expiration.transpose().context("--ttl is too long")?;
    prepare::check_keys_are_settled(&api).await?;
    let enrollment = match options.control_plane {
        true => Some(enable_control_plane(local.clone(), address::resolve(&server)?).await?),
        false => None,
    };
    let overrides = Overrides {
        pod_cidr: options.pod_cidr.map(|range| range.to_string()),
        resources_endpoint: options
            .resources_endpoint
            .as_ref()
            .map(|url| format!("https://{}", address::authority(url))),
    };
    let hash = ClusterCa::parse(&prepare::prepare_cluster(&api, &server, local.as_ref(), overrides).await?)?.hash;

    for (id, _) in fetch_tokens(&api).await?.iter().filter(|(_, expiry)| expiry.is_some_and(|at| at < Timestamp::now()))
    {
        delete(&api, id).await?;
    }
    let token = Token::generate(options.control_plane);
    let mut data = json!({
        "token-id": token.id,
        "token-secret": token.secret,
        "usage-bootstrap-authentication": "true",
        "auth-extra-groups": GROUP,
    });
    if let Some(expiration) = expiration {
        data["expiration"] = json!(format!("{expiration:.0}"));
    }
    let metadata = json!({"namespace": "kube-system", "name": format!("bootstrap-token-{}", token.id)});
    let secret =
        json!({"apiVersion": "v1", "kind": "Secret", "type": SECRET_TYPE, "metadata": metadata, "stringData": data});
    let secret = prepare::apply(&api, &secret).await?;
    if let Some((enrollment, key)) = enrollment.zip(token.key.as_ref()) {
        for object in enrollment::objects(&token.id, &secret, &enrollment.encrypt(key)?) {
            prepare::apply(&api, &object).await?;
        }
    }
    let role = if options.control_plane { " --control-plane" } else { "" };
    terminal::line(format_args!("trireme join {} --token {token} --ca-hash {hash}{role}", address::authority(&server)))
}

async fn enable_control_plane(local: Option<StateDir>, address: Ipv4Addr) -> anyhow::Result<Enrollment> {
    let state = local.context("--control-plane works only on a machine of the control plane; use --state-dir")?;
    let request = OpenControlPlaneRequest { address: address.to_string() };
    let enroll = move || {
        let request = &request;
        if !enable::is_done(&state) {
            operation::run(&state, |mut agent| async move { agent.open_control_plane(request.clone()).await })?;
        }
        Enrollment::read(&state)
    };
    trireme_service::tasks::blocking(enroll).await?
}

/// The API server's URL for other machines. `current` is the one in the kubeconfig.
fn advertised_url(specified: Option<&str>, current: &Uri, is_local: bool) -> anyhow::Result<Uri> {
    let port = current.port_u16().unwrap_or(443);
    let text = match specified {
        Some(host) if is_local && !host.contains(':') => format!("{host}:{port}"),
        Some(address) => address.to_owned(),
        None if is_local => {
            let address = trireme_service::reachable_address(None, IpAddr::V4(Ipv4Addr::UNSPECIFIED));
            format!("{}:{port}", address.context("this host has no default route; specify its address with --address")?)
        }
        None => format!("{}:{port}", current.host().unwrap_or_default()),
    };
    let server = address::parse_server(&text).map_err(|reason| anyhow!("--address: {reason}"))?;
    let host = server.host().unwrap_or_default();
    let is_loopback =
        host == "localhost" || host.trim_matches(['[', ']']).parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    ensure!(!is_loopback, "other machines cannot reach the API server at {text}; specify its address with --address");
    Ok(server)
}

async fn list(api: &Api) -> anyhow::Result<()> {
    let tokens = fetch_tokens(api).await?;
    terminal::line("ID       EXPIRES")?;
    tokens.iter().try_for_each(|(id, expiry)| match expiry {
        Some(at) if *at < Timestamp::now() => terminal::line(format_args!("{id}   expired")),
        Some(at) => terminal::line(format_args!("{id}   {at:.0}")),
        None => terminal::line(format_args!("{id}   never")),
    })
}

/// Each token's ID and expiry. An invalid expiry is in the past, as it is for the API server.
async fn fetch_tokens(api: &Api) -> anyhow::Result<Vec<(String, Option<Timestamp>)>> {
    let response = api.get(&format!("{SECRETS}?fieldSelector=type%3D{SECRET_TYPE}")).await;
    let mut list = response.map_err(|outcome| anyhow!("failed to list tokens: {outcome}"))?.body;
    // The parser's error could quote a token.
    let secrets: Vec<Secret> = serde_json::from_value(list["items"].take()).ok().context("invalid list of Secrets")?;
    let token = |secret: Secret| {
        let id = token::parse_id(secret.metadata.name.as_deref()?.strip_prefix("bootstrap-token-")?).ok()?.to_owned();
        let expiry = secret.data?.remove("expiration").filter(|text| !text.0.is_empty());
        Some((id, expiry.map(|text| String::from_utf8_lossy(&text.0).parse().unwrap_or(Timestamp::UNIX_EPOCH))))
    };
    Ok(secrets.into_iter().filter_map(token).collect())
}

async fn delete(api: &Api, id: &str) -> anyhow::Result<()> {
    let response = api.call(Method::DELETE, &format!("{SECRETS}/bootstrap-token-{id}"), "application/json", None).await;
    response.map(drop).map_err(|outcome| anyhow!("failed to delete token {id}: {outcome}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advertised_address_is_never_loopback() {
        let advertised_url = |specified, current: &str, is_local| {
            let server =
                advertised_url(specified, &current.parse().unwrap(), is_local).map_err(|error| error.to_string());
            server.map(|server| address::authority(&server).to_owned())
        };
        assert_eq!(advertised_url(Some("192.0.2.1"), "https://127.0.0.1:7001", true).unwrap(), "192.0.2.1:7001");
        assert_eq!(advertised_url(Some("192.0.2.1"), "https://127.0.0.1:7001", false).unwrap(), "192.0.2.1:6443");
        assert_eq!(advertised_url(None, "https://api.example", false).unwrap(), "api.example:443");
        assert!(advertised_url(None, "https://127.0.0.1:7443", false).unwrap_err().contains("--address"));
    }
}
