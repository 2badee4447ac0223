//! Sends a request to the agent of another machine, through that machine's kubelet. [`crate::requests`] handles it.

use std::{net::SocketAddr, time::Duration};

use anyhow::Context as _;
use http::{Request, StatusCode, header};
use http_body_util::BodyExt as _;
use serde_json::Value;
use tokio::{net::TcpStream, time::timeout};
use tokio_rustls::TlsConnector;
use trireme_pki::{CaName, Identity, Pair, Pki};
use trireme_service::{connect, tls};

use crate::{admin::AdminClient, state::StateDir};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Enough to transfer and import a large image.
const TIMEOUT: Duration = Duration::from_secs(900);

/// Another machine, named after its Node.
pub(crate) struct Remote {
    pub(crate) name: String,
    kubelet: Option<SocketAddr>,
}

/// Why a request failed.
pub(crate) enum Failure {
    /// The request may or may not have been carried out.
    Connection(anyhow::Error),
    Rejected(String),
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Connection(error) => write!(f, "failed to reach its kubelet: {error:#}"),
            Self::Rejected(message) => f.write_str(message.trim()),
        }
    }
}

impl Remote {
    /// The cluster's other machines.
    pub(crate) async fn list(state: &StateDir) -> anyhow::Result<Vec<Self>> {
        let cluster = state.cluster()?.context("the state directory holds no cluster")?;
        let nodes = AdminClient::open(state)?.get("/api/v1/nodes").await?;
        let mut remotes = Vec::new();
        for node in nodes["items"].as_array().into_iter().flatten() {
            let name = node["metadata"]["name"].as_str().unwrap_or_default().to_owned();
            let is_local = cluster.nodes.keys().any(|n| cluster.node_name(*n) == name);
            // node-1 stands for all nodes of the first host.
            if !is_local && (name == "node-1" || !cluster.is_on_bridge(node)) {
                remotes.push(Self { name, kubelet: kubelet_address(node) });
            }
        }
        Ok(remotes)
    }

    pub(crate) async fn send(&self, state: &StateDir, name: &str, body: connect::Body) -> Result<String, Failure> {
        let exchange = async {
            let address = self.kubelet.context("its Node has no address")?;
            let pki = Pki::open(&state.pki_dir())?;
            let Pair { cert, key } = pki.issue(&Identity::machine_operator())?;
            let (ca, identity) =
                (tls::CaBundle::from_file(pki.ca_file(CaName::Cluster))?, tls::Identity::from_files(cert, key)?);
            let connector = TlsConnector::from(tls::client_config(&ca, Some(&identity), &[])?);
            let connect = async { connector.connect(address.ip().into(), TcpStream::connect(address).await?).await };
            let stream = timeout(CONNECT_TIMEOUT, connect).await.context("no response")??;
            let request =
                Request::post(format!("/agent/{name}")).header(header::HOST, address.to_string()).body(body)?;
            let (head, body) = connect::send(Box::new(stream), request).await?.into_parts();
            anyhow::Ok((head.status, String::from_utf8_lossy(&body.collect().await?.to_bytes()).into_owned()))
        };
        match timeout(TIMEOUT, exchange).await.context("no response").flatten().map_err(Failure::Connection)? {
            (StatusCode::OK, text) => Ok(text),
            (StatusCode::NOT_FOUND, _) => Err(Failure::Rejected("it runs an earlier release, or no agent".to_owned())),
            (_, text) => Err(Failure::Rejected(text)),
        }
    }
}

fn kubelet_address(node: &Value) -> Option<SocketAddr> {
    let address = node["status"]["addresses"].as_array()?.iter().find(|entry| entry["type"] == "InternalIP")?;
    let port = node["status"]["daemonEndpoints"]["kubeletEndpoint"]["Port"].as_u64()?;
    Some(SocketAddr::new(address["address"].as_str()?.parse().ok()?, port.try_into().ok()?))
}
