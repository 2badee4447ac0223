//! Carries out the steps of a pool's plan.

use std::collections::HashSet;

use anyhow::{Context as _, anyhow, bail};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, Pod};
use k8s_openapi::jiff::Timestamp;
use serde_json::json;
use trireme_client::{DeleteParams, EventType, ListParams, Object as _, PatchParams, PostParams};
use trireme_machinery::names;
use trireme_node_pools::drain::{Drain, Next, taints_for};
use trireme_node_pools::plan::Step;
use trireme_node_pools::{IDLE_ANNOTATION, NodePool, STARTING_LABEL, pinned_nodes};

use super::PoolController;
use crate::controllers::conditional_patch;
use crate::objects::NodeExt as _;
use crate::provider::{self, InstanceRequest};

impl PoolController {
    pub(super) async fn execute(&self, pool: Option<&NodePool>, step: &Step<'_>) -> anyhow::Result<()> {
        let event = |reason, message: String| {
            tracing::info!(reason, "{message}");
            pool.into_iter().for_each(|pool| self.events.event(pool, EventType::Normal, reason, &message));
        };
        match *step {
            // The Node comes first, so that no instance exists without a record.
            Step::Create(zone) => {
                let pool = pool.context("a node needs a pool")?;
                let name = names::generate(&format!("{}-", pool.name()));
                let created = self.client.api().create(&PostParams::default(), &pool.new_node(&name, zone)).await;
                // With the random name, each attempt would change the pool's status.
                created.map_err(|error| anyhow!("{}", error.to_string().replace(&name, pool.name())))?;
                event("CreatedNode", format!("Created node {name} in zone {zone}"));
            }
            Step::FinishStartup(node) => {
                self.patch(node, json!({"metadata": {"labels": {STARTING_LABEL: null}}})).await?
            }
            Step::StartDrain(node, reason) => {
                self.set_drain(node, Some(Drain::new(Timestamp::now()))).await?;
                event("RemovingNode", format!("Removing node {}, because {reason}", node.name()));
            }
            Step::CancelDrain(node) => {
                self.set_drain(node, None).await?;
                event("KeptNode", format!("Node {} is needed after all", node.name()));
            }
            Step::Drain(node, drain) if !self.continue_drain(pool, node, drain).await? => {}
            Step::Drain(node, _) | Step::Remove(node) => {
                // A volume may have been provisioned since the plan was made.
                if !self.pinned_nodes().await?.contains(node.name()) {
                    self.delete_instance(node.name()).await?;
                    match self.client.api::<Node>().delete(node.name(), &DeleteParams::uid(node.uid())).await {
                        Err(error) if !error.is_not_found() => return Err(error.into()),
                        _ => event("RemovedNode", format!("Removed node {}", node.name())),
                    }
                }
            }
        }
        Ok(())
    }

    pub(super) async fn start_instance(&self, pool: &NodePool, node: &Node) -> anyhow::Result<()> {
        let request = InstanceRequest { name: node.name().to_owned(), resources: pool.resources() };
        provider::call("cloud.CreateInstance", self.provider.create(&request)).await
    }

    pub(super) async fn delete_instance(&self, name: &str) -> anyhow::Result<()> {
        provider::call("cloud.DeleteInstance", self.provider.delete(name)).await
    }

    /// The nodes that hold a local volume, from the API server itself: a stale answer would lose data.
    pub(super) async fn pinned_nodes(&self) -> anyhow::Result<HashSet<String>> {
        let volumes = self.client.api::<PersistentVolume>().list(&ListParams::default()).await?.items;
        Ok(volumes.iter().flat_map(pinned_nodes).cloned().collect())
    }

    async fn patch(&self, node: &Node, patch: serde_json::Value) -> anyhow::Result<()> {
        let (nodes, patch) = (self.client.api::<Node>(), conditional_patch(node, patch));
        match nodes.patch(node.name(), &PatchParams::default(), &patch).await {
            // The change that caused it triggers another round.
            Err(error) if error.is_conflict() || error.is_not_found() => Ok(()),
            result => Ok(result.map(drop)?),
        }
    }

    async fn set_drain(&self, node: &Node, drain: Option<Drain>) -> anyhow::Result<()> {
        self.patch(node, json!({"spec": {"taints": taints_for(node, drain)}})).await
    }

    /// Returns whether the node can be removed.
    async fn continue_drain(&self, pool: Option<&NodePool>, node: &Node, drain: Drain) -> anyhow::Result<bool> {
        let fields = format!("spec.nodeName={},status.phase!=Succeeded,status.phase!=Failed", node.name());
        let pods = self.client.api::<Pod>().list(&ListParams::default().fields(fields)).await?.items;
        let is_idle = pool.is_some_and(|pool| !pool.is_deleting() && pool.annotation(IDLE_ANNOTATION) == node.name());
        match drain.next(&pods, is_idle, Timestamp::now()) {
            Next::Evict(pods) => self.evict(&pods).await?,
            Next::Stuck(pod) => bail!("Pod {} has not stopped, although its grace period has ended", pod.key()),
            Next::Begin(stage) => self.set_drain(node, Some(stage)).await?,
            Next::Remove => return Ok(true),
        }
        Ok(false)
    }

    /// Evicts the Pods within their disruption budgets. A Pod that has been replaced under the same name is spared.
    async fn evict(&self, pods: &[&Pod]) -> anyhow::Result<()> {
        let mut refusal = Ok(());
        for pod in pods {
            let key = pod.key();
            let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": key.name},
                "deleteOptions": {"preconditions": {"uid": pod.uid()}}});
            let api = self.client.namespaced::<Pod>(&key.namespace);
            match api.create_subresource(&key.name, "eviction", &eviction).await {
                Err(error) if !error.is_not_found() && !error.is_conflict() => {
                    refusal = Err(error).context(format!("failed to evict Pod {key}"))
                }
                _ => {}
            }
        }
        refusal
    }
}
