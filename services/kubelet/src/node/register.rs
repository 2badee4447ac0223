//! Registers the Node and maintains its status, which is computed every few seconds and written when it changes.

use super::status::{self, Inputs};
use super::{cloud, transitions};
use crate::api::{Events, Nodes};
use crate::capacity::Machine;
use crate::config::Config;
use crate::cri::Cri;
use crate::devices::Inventory;
use crate::error::{Error, Result};
use crate::pleg::LastRelist;
use crate::pressure::Pressure;
use crate::runtime_health::Condition;
use k8s_openapi::api::core::v1::{Node, NodeCondition, NodeSpec, NodeStatus, Taint};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::watch;
use trireme_client::context::untraced;

/// The inputs of the Node's status, and the clients that write it.
pub(crate) struct Registration {
    /// The kubelet's configuration.
    pub(crate) config: Config,
    /// The machine.
    pub(crate) machine: Machine,
    /// The port of the kubelet's HTTPS server.
    pub(crate) port: u16,
    /// The runtime.
    pub(crate) cri: Cri,
    /// The runtime's health.
    pub(crate) runtime: watch::Receiver<Condition>,
    /// The time of the last successful PLEG relist.
    pub(crate) last_relist: LastRelist,
    /// The node's pressure conditions, published by the eviction manager.
    pub(crate) pressure: watch::Receiver<Pressure>,
    /// The devices that device plugins offer.
    pub(crate) inventory: watch::Receiver<Inventory>,
    /// The API client for Nodes and Leases.
    pub(crate) nodes: Arc<dyn Nodes>,
    /// Records events.
    pub(crate) events: Arc<dyn Events>,
}

/// The state that one sync passes to the next.
#[derive(Default)]
pub(super) struct SyncState {
    registered: bool,
    last_written: Option<(NodeStatus, Instant)>,
    runtime_ready_since: Option<Instant>,
}

impl Registration {
    /// Registers the Node if necessary, and writes its status if that has changed or is due.
    pub(super) async fn sync(&self, state: &mut SyncState) -> Result<()> {
        let (condition, last_relist) = (self.runtime.borrow().clone(), *self.last_relist.borrow());
        let stored = untraced(self.stored_status()).await?;
        // A deleted Node is registered again.
        state.registered &= stored.is_some();
        let stored = stored.unwrap_or_default();
        let previous = stored.conditions.clone().unwrap_or_default();
        let pressure = *self.pressure.borrow();
        let inventory = self.inventory.borrow().clone();
        state.runtime_ready_since =
            condition.runtime.is_ok().then(|| state.runtime_ready_since.unwrap_or_else(Instant::now));
        let mut status = status::generate(Inputs {
            config: &self.config,
            machine: &self.machine,
            port: self.port,
            runtime: &condition,
            identity: self.cri.identity(),
            // A runtime that has just become ready has not been relisted yet, so the threshold counts from then.
            last_relist: last_relist.or(state.runtime_ready_since.filter(|_| state.registered)),
            images: status::images(&self.cri, self.config.status_max_images).await,
            pressure,
            inventory,
            previous: &previous,
            now: Timestamp::now(),
        });
        super::capabilities::set_node_features(&mut status, &self.cri).await;
        if cloud::provider_owns_addresses(&self.config, stored.addresses.as_deref().unwrap_or_default()) {
            status.addresses = None;
        }
        let outcome = if state.registered {
            self.update(&status, &stored, state.last_written.as_ref()).await
        } else {
            untraced(self.register(&status)).await.map(|()| true)
        };
        let written = outcome.inspect_err(|error| state.registered &= !error.is_not_found())?;
        state.registered = true;
        if written {
            self.record_transitions(&previous, &status);
            state.last_written = Some((status, Instant::now()));
        }
        Ok(())
    }

    /// The Node's stored status, which includes what other clients have written; none if the Node does not exist.
    async fn stored_status(&self) -> Result<Option<NodeStatus>> {
        match self.nodes.get(&self.config.node_name).await {
            Ok(node) => Ok(Some(node.status.unwrap_or_default())),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Records an event for each condition that has changed.
    fn record_transitions(&self, previous: &[NodeCondition], status: &NodeStatus) {
        for reason in transitions::event_reasons(previous, status.conditions.as_deref().unwrap_or_default()) {
            let message = format!("Node {} status is now: {reason}", self.config.node_name);
            self.events.node(false, reason, message);
        }
    }

    /// Returns whether it wrote the status.
    async fn update(
        &self,
        status: &NodeStatus,
        stored: &NodeStatus,
        last: Option<&(NodeStatus, Instant)>,
    ) -> Result<bool> {
        let previous = stored.conditions.as_deref().unwrap_or_default();
        let extended = super::extended::allocatable_changes(stored, status);
        if let Some((written, at)) = last
            && extended.is_empty()
            && at.elapsed() < self.config.status_report_period
            && without_heartbeats(written) == without_heartbeats(status)
            && status
                .conditions
                .iter()
                .flatten()
                .all(|local| previous.iter().any(|stored| eq_ignoring_timestamps(local, stored)))
        {
            return Ok(false);
        }
        let mut patch = status_patch(status);
        for (name, amount) in extended {
            patch["status"]["allocatable"][name] = json!(amount);
        }
        let names = Vec::from_iter(self.inventory.borrow().keys().cloned());
        if !names.is_empty() {
            patch["metadata"] = json!({"annotations": {crate::devices::RESOURCES_ANNOTATION: names.join(",")}});
        }
        untraced(self.nodes.patch_status(&self.config.node_name, patch)).await?;
        Ok(true)
    }

    async fn register(&self, status: &NodeStatus) -> Result<()> {
        let name = &self.config.node_name;
        let node = self.build_node(status);
        if !self.config.register_node {
            // It fails, and is retried, until another client has created the Node.
            return self.nodes.patch_status(name, status_patch(status)).await.map(drop);
        }
        match self.nodes.create(&node).await {
            Ok(_) => {
                tracing::info!(node = name, "registered");
                Ok(())
            }
            Err(Error::Exists(_)) => {
                let metadata_patch =
                    json!({"metadata": {"labels": node.metadata.labels, "annotations": node.metadata.annotations}});
                self.nodes.patch(name, metadata_patch).await?;
                self.nodes.patch_status(name, status_patch(status)).await?;
                tracing::info!(node = name, "the Node is already registered");
                Ok(())
            }
            Err(error) => Err(error),
        }
    }

    fn build_node(&self, status: &NodeStatus) -> Node {
        let config = &self.config;
        let arch = status.node_info.as_ref().map(|info| info.architecture.clone()).unwrap_or_default();
        let mut labels: BTreeMap<String, String> = [
            ("beta.kubernetes.io/arch", arch.as_str()),
            ("beta.kubernetes.io/os", "linux"),
            ("kubernetes.io/arch", arch.as_str()),
            ("kubernetes.io/hostname", config.node_name.as_str()),
            ("kubernetes.io/os", "linux"),
        ]
        .into_iter()
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .collect();
        labels.extend(config.node_labels.clone());
        let annotation = ("volumes.kubernetes.io/controller-managed-attach-detach".to_owned(), "true".to_owned());
        let taints: Vec<Taint> = config
            .taints
            .iter()
            .map(|(key, value, effect)| Taint {
                key: key.clone(),
                value: Some(value.clone()).filter(|value| !value.is_empty()),
                effect: effect.clone(),
                time_added: None,
            })
            .chain(cloud::uninitialized_taint(config))
            .collect();
        Node {
            metadata: ObjectMeta {
                name: Some(config.node_name.clone()),
                labels: Some(labels),
                annotations: Some([annotation].into_iter().chain(cloud::node_ip_annotation(config)).collect()),
                ..ObjectMeta::default()
            },
            spec: Some(NodeSpec {
                provider_id: config.provider_id.clone(),
                taints: (!taints.is_empty()).then_some(taints),
                ..NodeSpec::default()
            }),
            status: Some(status.clone()),
        }
    }
}

/// Whether two conditions differ only in their timestamps.
fn eq_ignoring_timestamps(local: &NodeCondition, stored: &NodeCondition) -> bool {
    let fields = |c: &NodeCondition| (c.type_.clone(), c.status.clone(), c.reason.clone(), c.message.clone());
    fields(local) == fields(stored)
}

fn without_heartbeats(status: &NodeStatus) -> NodeStatus {
    let mut status = status.clone();
    for condition in status.conditions.iter_mut().flatten() {
        condition.last_heartbeat_time = None;
    }
    status
}

/// A strategic merge patch: it keeps other clients' conditions, and replaces addresses and images.
fn status_patch(status: &NodeStatus) -> Value {
    let mut body = json!(status);
    if let Some(addresses) = body.get_mut("addresses").and_then(Value::as_array_mut) {
        addresses.push(json!({"$patch": "replace"}));
    }
    json!({"status": body})
}

#[cfg(test)]
#[path = "register_tests.rs"]
mod tests;
