//! Carries out the steps of a pool's plan.

use anyhow::{Context as _, anyhow};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, Pod, Taint};
use serde_json::json;
use std::collections::HashSet;
use trireme_client::{DeleteParams, EventType, ListParams, Object as _, PatchParams, PostParams};
use trireme_machinery::names;
use trireme_node_pools::{DRAINING_TAINT, NodePool, STARTING_LABEL, is_node_bound, pinned_nodes};

use super::PoolController;
use super::plan::Step;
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
                let taint =
                    Taint { key: DRAINING_TAINT.to_owned(), effect: "NoSchedule".to_owned(), ..Taint::default() };
                self.patch(node, json!({"spec": {"taints": ([node.taints(), &[taint]].concat())}})).await?;
                event("RemovingNode", format!("Removing node {}, because {reason}", node.name()));
            }
            Step::CancelDrain(node) => {
                self.patch(node, json!({"spec": {"taints": node.taints_without(DRAINING_TAINT)}})).await?;
                event("KeptNode", format!("Node {} is needed after all", node.name()));
            }
            Step::Drain(node) if !self.evict_pods(node).await? => {}
            Step::Drain(node) | Step::Remove(node) => {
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

    /// Evicts the Pods within their disruption budgets. Returns whether none is left.
    async fn evict_pods(&self, node: &Node) -> anyhow::Result<bool> {
        let fields = format!("spec.nodeName={},status.phase!=Succeeded,status.phase!=Failed", node.name());
        let mut pods = self.client.api::<Pod>().list(&ListParams::default().fields(fields)).await?.items;
        pods.retain(|pod| !is_node_bound(&pod.metadata));
        let mut refusal = Ok(());
        for key in pods.iter().filter(|pod| !pod.is_deleting()).map(Pod::key) {
            let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": key.name}});
            let api = self.client.namespaced::<Pod>(&key.namespace);
            match api.create_subresource(&key.name, "eviction", &eviction).await {
                Err(error) if !error.is_not_found() => {
                    refusal = Err(error).context(format!("failed to evict Pod {key}"))
                }
                _ => {}
            }
        }
        refusal.map(|()| pods.is_empty())
    }
}
