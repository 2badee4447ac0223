//! Sends a request to the agent of another machine, through that machine's kubelet.

use std::{net::SocketAddr, time::Duration};

use anyhow::Context as _;
use http::{Request, StatusCode, header};
use http_body_util::BodyExt as _;
use jiff::{SignedDuration, Timestamp};
use serde_json::Value;
use tokio::{net::TcpStream, time::timeout};
use tokio_rustls::TlsConnector;
use trireme_machine::state::StateDir;
use trireme_machinery::tree::items;
use trireme_pki::{CaName, Identity, Pair, Pki};
use trireme_service::{connect, tls};

use crate::admin::AdminClient;

/// The label with which the network service marks the Node through which others reach the first host's bridge.
pub const GATEWAY_LABEL: &str = "trireme.node-restriction.kubernetes.io/gateway";
const NODE_LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
/// It allows for clock skew.
const MAX_LEASE_AGE: SignedDuration = SignedDuration::from_mins(2);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Enough to transfer and import a large image.
const TIMEOUT: Duration = Duration::from_secs(900);

/// Another machine, named after its Node.
pub(crate) struct Remote {
    pub(crate) name: String,
    /// Or why it must not be contacted.
    kubelet: Result<SocketAddr, &'static str>,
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
        let api = AdminClient::open(state)?;
        let (nodes, leases) = tokio::try_join!(api.get("/api/v1/nodes"), api.get(NODE_LEASES))?;
        let mut remotes = Vec::new();
        for node in items(&nodes["items"]) {
            let name = node["metadata"]["name"].as_str().unwrap_or_default().to_owned();
            let is_gateway = name == "node-1" || !node["metadata"]["labels"][GATEWAY_LABEL].is_null();
            // Its gateway stands for all nodes of the first host.
            if !cluster.has_node(&name) && (is_gateway || !cluster.is_on_bridge(node)) {
                let kubelet = match is_alive(node, &leases) {
                    true => kubelet_address(node).ok_or("its Node has no address"),
                    false => Err("its kubelet does not report to this cluster"),
                };
                remotes.push(Self { name, kubelet });
            }
        }
        Ok(remotes)
    }

    pub(crate) async fn send(&self, state: &StateDir, name: &str, body: connect::Body) -> Result<String, Failure> {
        let address = self.kubelet.map_err(|reason| Failure::Rejected(reason.to_owned()))?;
        let exchange = async {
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

/// A restored cluster has the original's Nodes and its CA, but must leave those machines alone.
fn is_alive(node: &Value, leases: &Value) -> bool {
    let lease = items(&leases["items"]).find(|lease| lease["metadata"]["name"] == node["metadata"]["name"]);
    let renewed = lease.and_then(|lease| lease["spec"]["renewTime"].as_str()?.parse::<Timestamp>().ok());
    !items(&node["status"]["conditions"])
        .any(|condition| condition["type"] == "Ready" && condition["status"] == "Unknown")
        && renewed.is_some_and(|renewed| Timestamp::now().duration_since(renewed) < MAX_LEASE_AGE)
}

fn kubelet_address(node: &Value) -> Option<SocketAddr> {
    let address = node["status"]["addresses"].as_array()?.iter().find(|entry| entry["type"] == "InternalIP")?;
    let port = node["status"]["daemonEndpoints"]["kubeletEndpoint"]["Port"].as_u64()?;
    Some(SocketAddr::new(address["address"].as_str()?.parse().ok()?, port.try_into().ok()?))
}
