//! Sends a request to the agent of another machine, through that machine's kubelet.

use std::{net::SocketAddr, time::Duration};

use anyhow::Context as _;
use http::{Request, StatusCode, header};
use http_body_util::BodyExt as _;
use jiff::{SignedDuration, Timestamp};
use serde_json::Value;
use tokio::{net::TcpStream, time::timeout};
use tokio_rustls::TlsConnector;
use trireme_machine::{api, state::StateDir};
use trireme_machinery::tree::items;
use trireme_pki::{CaName, Identity, Pair, Pki};
use trireme_service::{connect, tls};

use crate::{admin::AdminClient, membership::registry};

const NODE_LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
/// A Lease that was renewed this close to this machine's time needs no further proof.
const MAX_LEASE_AGE: SignedDuration = SignedDuration::from_mins(2);
/// A kubelet renews its Lease every ten seconds.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(25);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Enough to transfer and import a large image.
const TIMEOUT: Duration = Duration::from_secs(900);

/// Another machine, named after its Node.
pub(crate) struct Remote {
    pub(crate) name: String,
    kubelet: Option<SocketAddr>,
    liveness: Liveness,
}

/// Whether a kubelet reports to this cluster. A restored cluster has the original's Nodes and its CA, but must leave those
/// machines alone.
#[derive(Debug, PartialEq)]
enum Liveness {
    Alive,
    Dead,
    /// Its Lease has this time, which is far from this machine's. Either clock may be wrong, so only a renewal can tell.
    Unconfirmed(Timestamp),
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
        let (nodes, leases, registry) =
            tokio::try_join!(api.get("/api/v1/nodes"), api.get(NODE_LEASES), registry::read_latest(&api))?;
        let mut remotes = Vec::new();
        for node in items(&nodes["items"]) {
            let name = node["metadata"]["name"].as_str().unwrap_or_default().to_owned();
            // The first host has several nodes, and is registered under the name of one.
            if !cluster.has_node(&name) && (registry.servers.contains_key(&name) || !cluster.is_on_bridge(node)) {
                let lease = items(&leases["items"]).find(|lease| lease["metadata"]["name"] == name);
                let liveness = Liveness::of(node, lease.and_then(renew_time), Timestamp::now());
                remotes.push(Self { name, kubelet: kubelet_address(node), liveness });
            }
        }
        Ok(remotes)
    }

    pub(crate) async fn send(&self, state: &StateDir, name: &str, body: connect::Body) -> Result<String, Failure> {
        if !self.is_alive(state).await {
            return Err(Failure::Rejected("its kubelet does not report to this cluster".to_owned()));
        }
        let address = self.kubelet.ok_or_else(|| Failure::Rejected("its Node has no address".to_owned()))?;
        let exchange = async {
            let pki = Pki::open(&state.pki_dir())?;
            let Pair { cert, key } = pki.issue(&Identity::machine_operator())?;
            let ca = tls::CaBundle::from_file(pki.ca_file(CaName::Cluster))?;
            let identity = tls::Identity::from_files(cert, key)?;
            let connector = TlsConnector::from(tls::client_config(&ca, Some(&identity), &[])?);
            let connect = async { connector.connect(address.ip().into(), TcpStream::connect(address).await?).await };
            let stream = timeout(CONNECT_TIMEOUT, connect).await.context("no response")??;
            let mut request = Request::post(format!("/agent/{name}")).header(header::HOST, address.to_string());
            if let Some(parent) = api::trace_parent() {
                request = request.header("traceparent", parent);
            }
            let (head, body) = connect::send(Box::new(stream), request.body(body)?).await?.into_parts();
            anyhow::Ok((head.status, String::from_utf8_lossy(&body.collect().await?.to_bytes()).into_owned()))
        };
        match timeout(TIMEOUT, exchange).await.context("no response").flatten().map_err(Failure::Connection)? {
            (StatusCode::OK, text) => Ok(text),
            (StatusCode::NOT_FOUND, _) => Err(Failure::Rejected("it runs no agent".to_owned())),
            (_, text) => Err(Failure::Rejected(text)),
        }
    }

    async fn is_alive(&self, state: &StateDir) -> bool {
        let Liveness::Unconfirmed(listed) = self.liveness else { return self.liveness == Liveness::Alive };
        let path = format!("{NODE_LEASES}/{}", self.name);
        let read = async || renew_time(&AdminClient::open(state).ok()?.get(&path).await.ok()?);
        let renewal = async {
            while read().await.is_none_or(|renewed| renewed == listed) {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        };
        timeout(RENEWAL_TIMEOUT, renewal).await.is_ok()
    }
}

impl Liveness {
    fn of(node: &Value, renewed: Option<Timestamp>, now: Timestamp) -> Self {
        // The node controller decides this without comparing clocks, but only after its grace period.
        let is_lost = items(&node["status"]["conditions"]).any(|it| it["type"] == "Ready" && it["status"] == "Unknown");
        match renewed.filter(|_| !is_lost) {
            None => Self::Dead,
            Some(renewed) if now.duration_since(renewed).abs() < MAX_LEASE_AGE => Self::Alive,
            Some(renewed) => Self::Unconfirmed(renewed),
        }
    }
}

fn renew_time(lease: &Value) -> Option<Timestamp> {
    lease["spec"]["renewTime"].as_str()?.parse().ok()
}

fn kubelet_address(node: &Value) -> Option<SocketAddr> {
    let address = node["status"]["addresses"].as_array()?.iter().find(|entry| entry["type"] == "InternalIP")?;
    let port = node["status"]["daemonEndpoints"]["kubeletEndpoint"]["Port"].as_u64()?;
    Some(SocketAddr::new(address["address"].as_str()?.parse().ok()?, port.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_difference_between_clocks_proves_nothing() {
        let now = Timestamp::now();
        let node = |ready: &str| json!({"status": {"conditions": [{"type": "Ready", "status": ready}]}});
        for renewed in [-3, 3].map(|hours| now + SignedDuration::from_hours(hours)) {
            assert_eq!(Liveness::of(&node("True"), Some(renewed), now), Liveness::Unconfirmed(renewed));
        }
        assert_eq!(Liveness::of(&node("False"), Some(now), now), Liveness::Alive);
        assert_eq!(Liveness::of(&node("Unknown"), Some(now), now), Liveness::Dead);
        assert_eq!(Liveness::of(&node("True"), None, now), Liveness::Dead);
    }
}
