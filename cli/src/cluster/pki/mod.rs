//! `trireme pki`: the keys and certificates of a cluster, for deployments that start the services themselves.

mod marker;
mod secrets;
mod shares;

use std::{fs, path::PathBuf};

use anyhow::Context as _;
use trireme_cluster::bus;
use trireme_lifecycle::converge::credentials::{admin_kubeconfig, configure_audit};
use trireme_pki::{CaName, Credentials, Identity, Kubeconfig, Pki, Usage};

use self::{
    secrets::{SecretOptions, Secrets},
    shares::Share,
};
use super::node_pool::NodePool;
use crate::ui::terminal;

/// The default of the recorder's `--secure-port`.
const RECORDER_PORT: u16 = 4444;

/// The command line.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// Directory for the keys and certificates.
    #[arg(long, default_value = "pki")]
    dir: PathBuf,
    /// Addresses and names of the API server, besides loopback and the in-cluster ones.
    #[arg(long, value_delimiter = ',')]
    api_addresses: Vec<String>,
    /// The API server's URL in the kubeconfigs.
    #[arg(long, default_value = "https://127.0.0.1:6443")]
    server: String,
    /// The API server's URL in the administrator's kubeconfig; defaults to --server.
    #[arg(long)]
    admin_server: Option<String>,
    /// Store members, `name` or `name=address`.
    #[arg(long, value_delimiter = ',', default_value = "store-1")]
    store_members: Vec<String>,
    /// Nodes, `name` or `name=address`.
    #[arg(long, value_delimiter = ',')]
    nodes: Vec<String>,
    /// Address range of the nodes that `trireme node` starts; each address gets an identity.
    #[arg(long)]
    node_pool: Option<NodePool>,
    /// Names and addresses of the NATS server. Also writes its configuration (`nats.conf`).
    #[arg(long, value_delimiter = ',')]
    bus_addresses: Vec<String>,
    /// Names and addresses of the recorder. Also writes the audit policy, and a webhook configuration that sends audit
    /// events to port 4444 of the first address.
    #[arg(long, value_delimiter = ',')]
    recorder_addresses: Vec<String>,
    /// Names and addresses of PostgreSQL. Also generates its password (`database-password`).
    #[arg(long, value_delimiter = ',')]
    database_addresses: Vec<String>,
    /// Also issue a client certificate in the group system:monitoring, and serving certificates for the metrics
    /// endpoints of the scheduler, the controllers and the cloud-controller.
    #[arg(long)]
    monitoring: bool,
    /// Copy each service's files into its own directory below this one. Only the controllers get a CA's key.
    #[arg(long)]
    shares: Option<PathBuf>,
    /// Wait for the API server's Service at this address, and then add the store's --started-marker to the Secrets.
    #[arg(long, value_name = "HOST:PORT", requires = "secret")]
    mark_store_started: Option<String>,
    #[command(flatten)]
    secrets: SecretOptions,
}

impl Options {
    fn member_names(&self) -> Vec<&str> {
        self.store_members.iter().map(|member| split_address(member).0).collect()
    }
}

/// Generates what is missing or about to expire, and distributes it.
pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    trireme_machine::state::foreign::check_pki_dir(&options.dir)?;
    match &options.secrets.secret {
        Some(name) => {
            let runtime = trireme_machine::runtime()?;
            runtime.block_on(generate_in_secrets(options, name))?;
        }
        None => generate(options)?,
    }
    if let Some(shares) = &options.shares {
        shares::copy(&options.dir, shares, &options.member_names())?;
    }
    terminal::line(format_args!("keys and certificates are in {}", options.dir.display()))
}

async fn generate_in_secrets(options: &Options, name: &str) -> anyhow::Result<()> {
    let members = options.member_names();
    let shares = options.secrets.secret_shares.iter().map(|service| Share::for_secret(service, &members));
    let shares = shares.collect::<Result<_, _>>()?;
    let secrets = Secrets::restore(name, &options.secrets, shares, &options.dir).await?;
    generate(options)?;
    if let Some(service) = &options.mark_store_started {
        marker::write_once_serving(service, &options.dir).await?;
    }
    secrets.save().await
}

fn generate(options: &Options) -> anyhow::Result<()> {
    let pki = Pki::open(&options.dir)?;
    issue_control_plane(&pki, &options.api_addresses)?;
    for member in &options.store_members {
        let (name, addresses) = split_address(member);
        pki.issue(&Identity::store_member(name, &addresses))?;
    }
    let pool = options.node_pool.into_iter().flat_map(NodePool::nodes);
    let nodes =
        options.nodes.iter().map(|node| split_address(node)).map(|(name, addresses)| (name.to_owned(), addresses));
    for (name, addresses) in nodes.chain(pool.map(|(name, address)| (name, vec![address.to_string()]))) {
        pki.issue(&Identity::kubelet_server(&name, &addresses))?;
        issue_component(&pki, &options.dir, &options.server, &Identity::kubelet(&name))?;
    }
    pki.issue(&Identity::metrics_server_serving())?;
    pki.issue(&Identity::console_serving())?;
    for identity in [
        Identity::scheduler(),
        Identity::controllers(),
        Identity::proxy(),
        Identity::network(),
        Identity::dns(),
        Identity::local_path(),
        Identity::metrics_server(),
        Identity::cloud_controller(),
        Identity::recorder(),
    ] {
        issue_component(&pki, &options.dir, &options.server, &identity)?;
    }
    if let Some(recorder) = options.recorder_addresses.first() {
        pki.issue(&Identity::recorder_serving(&options.recorder_addresses))?;
        configure_audit(&pki, &options.dir, recorder, RECORDER_PORT)?;
    }
    if !options.database_addresses.is_empty() {
        pki.issue(&Identity::postgres(&options.database_addresses))?;
        pki.database_password()?;
    }
    if options.monitoring {
        issue_monitoring(&pki)?;
    }
    let admin_server = options.admin_server.as_ref().unwrap_or(&options.server);
    admin_kubeconfig(&pki, admin_server)?.write(&options.dir.join("admin.kubeconfig"))?;
    if !options.bus_addresses.is_empty() {
        let members: Vec<String> = options.member_names().into_iter().map(str::to_owned).collect();
        pki.issue(&Identity::bus(&options.bus_addresses))?;
        let mut text = bus::configuration(&options.dir.canonicalize()?, "0.0.0.0:4222", &members);
        // For health checks.
        text += "http: \"127.0.0.1:8222\"\n";
        let file = options.dir.join("nats.conf");
        fs::write(&file, text).with_context(|| file.display().to_string())?;
    }
    if options.shares.is_some() || options.secrets.secret.is_some() {
        admin_kubeconfig(&pki, &options.server)?.write(&options.dir.join("cli.kubeconfig"))?;
    }
    Ok(())
}

/// The certificates with which Prometheus scrapes the services. It connects by address, so it verifies the name
/// `localhost`, which the certificates of the API server and the store have too.
fn issue_monitoring(pki: &Pki) -> anyhow::Result<()> {
    let client = Identity::user("trireme:monitoring", Some("system:monitoring"));
    pki.issue(&Identity { file: "monitoring".to_owned(), ..client })?;
    for service in ["scheduler", "controllers", "cloud-controller"] {
        pki.issue(&Identity {
            file: format!("{service}-metrics"),
            ca: CaName::Cluster,
            common_name: format!("trireme-{service}"),
            organization: None,
            addresses: vec!["localhost".to_owned()],
            usage: Usage::Server,
        })?;
    }
    Ok(())
}

/// The certificates of the API server and of the operator.
fn issue_control_plane(pki: &Pki, api_addresses: &[String]) -> anyhow::Result<()> {
    pki.issue(&Identity::apiserver(api_addresses, "10.96.0.1", "cluster.local"))?;
    for identity in [
        Identity::apiserver_store_client(),
        Identity::apiserver_kubelet_client(),
        Identity::front_proxy_client(),
        Identity::operator(),
    ] {
        pki.issue(&identity)?;
    }
    Ok(())
}

/// A component's certificate and kubeconfig (`<file>.kubeconfig` in `dir`).
fn issue_component(pki: &Pki, dir: &std::path::Path, server: &str, identity: &Identity) -> anyhow::Result<()> {
    let pair = pki.issue(identity)?;
    let file = dir.join(format!("{}.kubeconfig", identity.file));
    Kubeconfig {
        cluster: "trireme".to_owned(),
        server: server.to_owned(),
        ca_pem: pki.ca(CaName::Cluster).certificate().to_owned(),
        user: identity.common_name.clone(),
        credentials: Credentials::Certificate { cert: pair.cert, key: pair.key },
    }
    .write(&file)?;
    Ok(())
}

fn split_address(entry: &str) -> (&str, Vec<String>) {
    entry.split_once('=').map_or((entry, Vec::new()), |(name, address)| (name, vec![address.to_owned()]))
}

/// The options of a command line, for tests.
#[cfg(test)]
fn options(args: &[String]) -> Options {
    #[derive(clap::Parser)]
    struct TestCli {
        #[command(flatten)]
        options: Options,
    }
    <TestCli as clap::Parser>::parse_from(args).options
}
