//! Serves the agent's gRPC API to the other machines of the control plane.

use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
};

use anyhow::Context as _;
use rustls::ServerConfig;
use tokio::net::TcpListener;
use tonic::{Request, Response, Status, transport::Server};
use trireme_cluster::failover::AGENT_PORT;
use trireme_pki::Identity;
use trireme_proto::trireme::agent::v1::{
    MachineState,
    agent_server::{Agent, AgentServer},
};
use trireme_service::{
    tasks::{OnPanic, Tasks},
    tls::{self, ConnectInfo},
};

use super::Local;

const MAX_MESSAGE_BYTES: usize = 4096;

/// Listens on every address, because a machine of an earlier generation may know only the API's virtual one.
pub(super) async fn start(local: Local, tls: Arc<ServerConfig>, tasks: &Tasks) -> anyhow::Result<()> {
    let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, AGENT_PORT)).await;
    let listener =
        listener.with_context(|| format!("the agent cannot listen on port {AGENT_PORT} for other machines"))?;
    let service = AgentServer::new(local).max_decoding_message_size(MAX_MESSAGE_BYTES);
    tasks.spawn_until_shutdown("agent API", OnPanic::Log, async move {
        if let Err(error) = Server::builder().serve_with_incoming(service, tls::incoming(listener, Some(tls))).await {
            tracing::warn!(%error, "failed to serve the agent's API");
        }
    });
    Ok(())
}

#[tonic::async_trait]
impl Agent for Local {
    async fn exchange(&self, request: Request<MachineState>) -> Result<Response<MachineState>, Status> {
        let address = request.extensions().get().and_then(operator_address);
        let address = address.ok_or_else(|| Status::permission_denied("this needs the operator's certificate"))?;
        let response = self.meet(address, request.into_inner()).and_then(|_| self.describe());
        response.map(Response::new).map_err(|error| Status::internal(format!("{error:#}")))
    }
}

/// The caller's address, if it is authorized.
fn operator_address(connection: &ConnectInfo) -> Option<Ipv4Addr> {
    let is_operator = connection.peer.as_ref()?.common_name == Identity::operator().common_name;
    match connection.remote? {
        SocketAddr::V4(address) if is_operator => Some(*address.ip()),
        _ => None,
    }
}
