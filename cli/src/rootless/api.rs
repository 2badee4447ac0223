//! The client of RootlessKit's REST API, which forwards ports of the host into the namespaces.

use std::{
    net::{Ipv4Addr, SocketAddrV4},
    path::PathBuf,
    time::Duration,
};

use anyhow::{Context as _, bail};
use bytes::Bytes;
use http::{Method, Request};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::{net::UnixStream, time::timeout};
use trireme_machine::{api::SocketAddress, process::probe, state::StateDir};

const PORTS: &str = "/v1/ports";
const TIMEOUT: Duration = Duration::from_secs(10);

/// One RootlessKit.
pub(super) struct Api {
    socket: PathBuf,
}

/// A port of the host, and where it leads.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Forward {
    proto: String,
    #[serde(rename = "parentIP")]
    parent_ip: Ipv4Addr,
    parent_port: u16,
    #[serde(rename = "childIP")]
    child_ip: Ipv4Addr,
    child_port: u16,
}

/// A port that RootlessKit forwards.
#[derive(Deserialize)]
pub(super) struct Active {
    id: u64,
    pub(super) spec: Forward,
}

impl Forward {
    /// Leads from a port of the host's 127.0.0.1 to `target`.
    pub(super) fn new(protocol: &str, port: u16, target: SocketAddrV4) -> Self {
        Self {
            proto: protocol.to_owned(),
            parent_ip: Ipv4Addr::LOCALHOST,
            parent_port: port,
            child_ip: *target.ip(),
            child_port: target.port(),
        }
    }
}

impl Api {
    pub(super) fn of(state: &StateDir) -> Self {
        Self { socket: super::scratch(state).join("api.sock") }
    }

    pub(super) fn is_listening(&self) -> bool {
        let address = SocketAddress::open(&self.socket);
        address.and_then(|address| std::os::unix::net::UnixStream::connect(address.path())).is_ok()
    }

    pub(super) async fn list(&self) -> anyhow::Result<Vec<Active>> {
        let body = self.call(Method::GET, PORTS, Bytes::new()).await?;
        // Go encodes an empty list as null.
        Ok(serde_json::from_slice::<Option<_>>(&body)?.unwrap_or_default())
    }

    pub(super) async fn add(&self, forward: &Forward) -> anyhow::Result<()> {
        self.call(Method::POST, PORTS, serde_json::to_vec(forward)?.into()).await.map(drop)
    }

    pub(super) async fn remove(&self, active: &Active) -> anyhow::Result<()> {
        self.call(Method::DELETE, &format!("{PORTS}/{}", active.id), Bytes::new()).await.map(drop)
    }

    async fn call(&self, method: Method, path: &str, body: Bytes) -> anyhow::Result<Bytes> {
        let exchange = async {
            let address = SocketAddress::open(&self.socket)?;
            let stream = UnixStream::connect(address.path()).await?;
            probe::send(stream, Request::builder().method(method).uri(path).body(body)?).await
        };
        let response = timeout(TIMEOUT, exchange).await.context("timed out").flatten();
        let response = response.context("RootlessKit does not respond")?;
        if response.status().is_success() {
            return Ok(response.into_body());
        }

        // Go's errors end with their cause, as in `listen tcp 127.0.0.1:80: bind: permission denied`.
        let error: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        match error["message"].as_str().and_then(|message| message.rsplit(": ").next()) {
            Some(cause) => bail!("{cause}"),
            None => bail!("RootlessKit responded with {}", response.status()),
        }
    }
}
