//! The machines of a control plane that has several, and which failures it tolerates.

use std::net::SocketAddr;

use anyhow::Context as _;
use bytes::Bytes;
use serde::Serialize;
use trireme_cluster::failover::Server;
use trireme_machine::{
    process::probe::{self, CHECK_TIMEOUT},
    state::StateDir,
};

use crate::{
    admin::AdminClient,
    membership::{
        registry,
        tolerance::{Machine, Tolerance, even_count_warning},
    },
};

#[derive(Serialize)]
pub(super) struct ControlPlane {
    pub(super) machines: Vec<Machine>,
    pub(super) tolerates: Tolerance,
}

impl ControlPlane {
    pub(super) async fn inspect(state: &StateDir) -> anyhow::Result<Self> {
        let registered = tokio::time::timeout(CHECK_TIMEOUT, registry::list(&AdminClient::open(state)?)).await;
        let servers = registered.ok().and_then(Result::ok).unwrap_or_else(|| state.processes().known_servers());
        let inspect = async |(name, server): (String, Server)| {
            let ready = is_ready(state, (server.address, server.port).into()).await;
            Machine { name, address: server.address.to_string(), zone: server.zone, ready }
        };
        let machines = futures::future::join_all(servers.into_iter().map(inspect)).await;
        Ok(Self { tolerates: Tolerance::of(&machines), machines })
    }

    pub(super) fn problems(&self) -> Vec<String> {
        let (total, ready) = (self.machines.len(), self.machines.iter().filter(|machine| machine.ready).count());
        let unready = self.machines.iter().filter(|machine| !machine.ready);
        let mut problems = Vec::from_iter(unready.map(|m| format!("{}: its API server is not ready", m.name)));
        problems.extend((ready == 0 && total > 1).then(|| {
            format!(
                "the store needs a quorum of {} of its {total} machines; if they are lost for good, see `trireme recover --help`",
                total / 2 + 1
            )
        }));
        problems
    }

    pub(super) fn warnings(&self, state: &StateDir) -> Vec<String> {
        let has_history = state.processes().plan().is_some_and(|plan| plan.has("recorder"));
        let history = (has_history && !state.root().join("postgres/url").exists()).then(|| {
            "history is in SQLite, so a machine's audit records, and the changes from before the others joined, are lost \
             with it; use --database-url"
                .to_owned()
        });
        even_count_warning(self.machines.len()).into_iter().chain(history).collect()
    }
}

/// Whether the API server at this address is ready, which takes a quorum.
pub(crate) async fn is_ready(state: &StateDir, address: SocketAddr) -> bool {
    let check = async {
        let stream = probe::connect_tls(address, &state.pki_dir().join("ca.crt")).await?;
        probe::send(stream, http::Request::get("/readyz").body(Bytes::new())?).await
    };
    let response = tokio::time::timeout(CHECK_TIMEOUT, check).await.context("no response").flatten();
    response.is_ok_and(|response| response.status().is_success())
}
