//! Starts and removes the nodes of pools through the host's agent.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use trireme_machine::api::{Agent, Client};
use trireme_proto::trireme::agent::v1::{CreateNodeRequest, DeleteNodeRequest, Empty};

use crate::provider::{InstanceRequest, Machines};

/// A request waits for any `trireme up` that is running, and imports the node's images.
pub(super) const TIMEOUT: Duration = Duration::from_secs(600);

/// The path of the agent's socket.
pub(super) struct AgentSocket(pub(super) PathBuf);

async fn with_timeout<T>(call: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    tokio::time::timeout(TIMEOUT, call).await.context("the agent did not respond")?
}

#[async_trait::async_trait]
impl Machines for AgentSocket {
    async fn list(&self) -> anyhow::Result<BTreeMap<String, bool>> {
        let list = |mut client: Client| async move { client.list_nodes(Empty::default()).await };
        Ok(with_timeout(Agent::at(&self.0)?.call(list)).await?.nodes.into_iter().collect())
    }

    async fn create(&self, instance: &InstanceRequest) -> anyhow::Result<()> {
        let mut request = CreateNodeRequest::default();
        request.name.clone_from(&instance.name);
        request.resources = instance.resources.iter().map(|(name, amount)| (name.clone(), amount.0.clone())).collect();
        let request = &request;
        let create = |mut client: Client| async move { client.create_node(request.clone()).await };
        with_timeout(Agent::at(&self.0)?.call(create)).await.map(drop)
    }

    async fn delete(&self, name: &str) -> anyhow::Result<()> {
        let request = DeleteNodeRequest { name: name.to_owned() };
        let request = &request;
        let delete = |mut client: Client| async move { client.delete_node(request.clone()).await };
        with_timeout(Agent::at(&self.0)?.call(delete)).await.map(drop)
    }
}
