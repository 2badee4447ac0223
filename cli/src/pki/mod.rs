//! `trireme pki`: the keys and certificates of a cluster, for those who start the services themselves.

mod shares;

use std::{fs, path::PathBuf};

use anyhow::Context as _;
use trireme_pki::{AuthorityName, Credentials, Identity, Kubeconfig, Pki};

use crate::{bus, node::Pool, terminal};

/// What to certify.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// Where the files go.
    #[arg(long, default_value = "pki")]
    dir: PathBuf,
    /// Addresses and names of the API server, besides loopback and the in-cluster ones.
    #[arg(long, value_delimiter = ',')]
    api_addresses: Vec<String>,
    /// `https://host:port` that kubeconfigs name.
    #[arg(long, default_value = "https://127.0.0.1:6443")]
    server: String,
    /// The same for the administrator's kubeconfig, where it is another.
    #[arg(long)]
    admin_server: Option<String>,
    /// Store members, `name` or `name=address`.
    #[arg(long, value_delimiter = ',', default_value = "store-1")]
    store_members: Vec<String>,
    /// Nodes, `name` or `name=address`.
    #[arg(long, value_delimiter = ',')]
    nodes: Vec<String>,
    /// Every node that can come and go, by the range of their addresses: see `trireme node`.
    #[arg(long)]
    node_pool: Option<Pool>,
    /// Names and addresses of the bus; the configuration of its NATS server is written too (`nats.conf`).
    #[arg(long, value_delimiter = ',')]
    bus_addresses: Vec<String>,
    /// Copies what each service has to read into a folder of its own below this one. Authorities' keys stay out of them, but
    /// for the one that the controllers sign certificates with.
    #[arg(long)]
    shares: Option<PathBuf>,
}

/// Makes what is missing.
pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    let pki = Pki::open(&options.dir)?;
    control_plane(&pki, &options.api_addresses)?;
    for member in &options.store_members {
        let (name, addresses) = split(member);
        pki.issue(&Identity::store_member(name, &addresses))?;
    }
    let pool = options.node_pool.into_iter().flat_map(Pool::nodes);
    let nodes = options.nodes.iter().map(|node| split(node)).map(|(name, addresses)| (name.to_owned(), addresses));
    for (name, addresses) in nodes.chain(pool.map(|(name, address)| (name, vec![address.to_string()]))) {
        pki.issue(&Identity::kubelet_server(&name, &addresses))?;
        component(&pki, &options.dir, &options.server, &Identity::kubelet(&name))?;
    }
    pki.issue(&Identity::metrics_server_serving())?;
    for identity in [
        Identity::scheduler(),
        Identity::controllers(),
        Identity::proxy(),
        Identity::dns(),
        Identity::local_path(),
        Identity::metrics_server(),
    ] {
        component(&pki, &options.dir, &options.server, &identity)?;
    }
    let admin_server = options.admin_server.as_ref().unwrap_or(&options.server);
    admin(&pki, admin_server)?.write(&options.dir.join("admin.kubeconfig"))?;
    if !options.bus_addresses.is_empty() {
        let members: Vec<String> = options.store_members.iter().map(|member| split(member).0.to_owned()).collect();
        let mut text = bus::configuration(&pki, "0.0.0.0:4222", &members, &options.bus_addresses)?;
        // For who asks the server itself whether it is well.
        text += "http: \"127.0.0.1:8222\"\n";
        let file = options.dir.join("nats.conf");
        fs::write(&file, text).with_context(|| file.display().to_string())?;
    }
    if let Some(shares) = &options.shares {
        admin(&pki, &options.server)?.write(&options.dir.join("cli.kubeconfig"))?;
        shares::copy(&options.dir, shares, options.store_members.iter().map(|member| split(member).0))?;
    }
    terminal::line(format_args!("keys and certificates are in {}", options.dir.display()))
}

/// The certificates of the API server and of the operator.
pub(crate) fn control_plane(pki: &Pki, api_addresses: &[String]) -> anyhow::Result<()> {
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
pub(crate) fn component(
    pki: &Pki,
    dir: &std::path::Path,
    server: &str,
    identity: &Identity,
) -> anyhow::Result<PathBuf> {
    let pair = pki.issue(identity)?;
    let file = dir.join(format!("{}.kubeconfig", identity.file));
    Kubeconfig {
        cluster: "trireme".to_owned(),
        server: server.to_owned(),
        authority: pki.authority(AuthorityName::Cluster).certificate().to_owned(),
        user: identity.common_name.clone(),
        credentials: Credentials::Certificate { cert: pair.cert, key: pair.key },
    }
    .write(&file)?;
    Ok(file)
}

/// The kubeconfig of `admin` (system:masters), by token.
pub(crate) fn admin(pki: &Pki, server: &str) -> anyhow::Result<Kubeconfig> {
    Ok(Kubeconfig {
        cluster: "trireme".to_owned(),
        server: server.to_owned(),
        authority: pki.authority(AuthorityName::Cluster).certificate().to_owned(),
        user: "admin".to_owned(),
        credentials: Credentials::Token(pki.admin_token()?),
    })
}

fn split(named: &str) -> (&str, Vec<String>) {
    named.split_once('=').map_or((named, Vec::new()), |(name, address)| (name, vec![address.to_owned()]))
}

/// The options of a command line, for tests.
#[cfg(test)]
fn options(line: &[String]) -> Options {
    #[derive(clap::Parser)]
    struct Line {
        #[command(flatten)]
        options: Options,
    }
    <Line as clap::Parser>::parse_from(line).options
}
