//! Registers the Nodes, renews their Leases, and makes a Node ready again when its silence ends.

use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Node, Pod};
use serde_json::{Value, json};
use trireme_client::{
    Action, ApiResource, Controller, DynObject, Error, Object as _, ObjectKey, Patch, PatchParams, PostParams,
    ReconcileError, Reconciler, TypedResource,
};
use trireme_testing::{LAST, RESETS};

use crate::{Kubelet, WORKERS, is_silent, node, pod, pods, testing_resource, volumes};

const RENEW_INTERVAL: Duration = Duration::from_secs(10);

pub(crate) async fn run(kubelet: Kubelet) {
    let controller = Controller::new("simulated-node").skip_span_without_cause();
    let controller = controller.watch(&kubelet.nodes, |node| vec![node.key()]).reads(&kubelet.pods);
    controller.run(WORKERS, Arc::new(Nodes(kubelet))).await;
}

/// Creates the StorageClass and the Nodes that are missing.
pub(crate) async fn register(kubelet: &Kubelet) -> Result<(), Error> {
    if kubelet.settings.nodes > 0 {
        create_if_absent::<k8s_openapi::api::storage::v1::StorageClass>(kubelet, volumes::default_class()).await?;
    }
    for number in 1..=kubelet.settings.nodes {
        let mut node = node::object(number.into(), kubelet.now());
        if kubelet.settings.marks_nodes {
            node::mark(&mut node);
        }
        create_if_absent::<Node>(kubelet, node).await?;
    }
    Ok(())
}

pub(crate) async fn create_if_absent<K: TypedResource>(kubelet: &Kubelet, object: Value) -> Result<(), Error> {
    let api = kubelet.client.dynamic(&ApiResource::of::<K>(), "");
    let object = DynObject::new(object)
        .map_err(|error| Error::Encode { what: "an object".into(), source: std::sync::Arc::new(error) })?;
    match api.create(&PostParams::default(), &object).await {
        Err(error) if !error.is_already_exists() => Err(error),
        _ => Ok(()),
    }
}

struct Nodes(Kubelet);

#[async_trait::async_trait]
impl Reconciler for Nodes {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let Some(node) = self.0.nodes.store().get(key) else {
            self.register_after_reset().await?;
            return Ok(Action::Done);
        };
        if is_silent(&node) {
            return Ok(Action::Done);
        }
        self.renew(&node).await?;
        let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
        // A test may have set the condition to False.
        if conditions.find(|condition| condition.type_ == "Ready").is_none_or(|ready| ready.status == "Unknown") {
            self.report_ready(&key.name).await?;
        }
        Ok(Action::RequeueAfter(RENEW_INTERVAL))
    }
}

impl Nodes {
    /// A Lease has the real time, even if the cluster's clock is ahead.
    async fn renew(&self, node: &Node) -> Result<(), Error> {
        let name = node.key().name;
        let mut lease = node::lease(&name, Timestamp::now());
        lease["metadata"]["ownerReferences"] =
            json!([{"apiVersion": "v1", "kind": "Node", "name": name, "uid": node.metadata.uid}]);
        let params = PatchParams { force: true, ..PatchParams::apply("kubelet") };
        let leases = self.0.client.namespaced::<Lease>(node::LEASE_NAMESPACE);
        leases.patch(&name, &params, &Patch::Apply(lease)).await.map(drop)
    }

    /// The node controller has also marked the node's Pods as not ready. They follow the Node, since it would do so again.
    async fn report_ready(&self, name: &str) -> Result<(), Error> {
        let Kubelet { client, pods, .. } = &self.0;
        let params = PatchParams::default();
        let patch = Patch::Strategic(json!({"status": {"conditions": node::conditions(self.0.now())}}));
        client.api::<Node>().patch_status(name, &params, &patch).await?;
        pods.refresh().await;
        for pod in pods.store().by_index(pods::BY_NODE, name) {
            if let Some(status) = pod::restore_readiness(&pod, self.0.now()) {
                let key = pod.key();
                let patch = Patch::Strategic(json!({"status": status}));
                client.namespaced::<Pod>(key.namespace).patch_status(&key.name, &params, &patch).await?;
            }
        }
        Ok(())
    }

    /// A checkpoint that was taken while this process was starting lacks the Nodes.
    async fn register_after_reset(&self) -> Result<(), Error> {
        let resets = self.0.client.dynamic(&testing_resource("Reset", RESETS), "");
        if self.0.nodes.store().is_empty() && resets.get_opt(LAST).await?.is_some() {
            register(&self.0).await?;
        }
        Ok(())
    }
}
