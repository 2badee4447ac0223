//! The namespaces and ReplicaSets that make up a backlog.

use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::{Value, json};
use trireme_inspect::access::Api;

use super::requests::{self, Tracing};

/// Workers divide the work by namespace, so there are several namespaces for each of up to eight workers.
const NAMESPACES: u32 = 32;
/// One ReplicaSet in this many is traced. That shows the webhook's delay in Jaeger, and buries no other trace.
const TRACED_SHARE: u32 = 250;
const CONCURRENCY: usize = 4;
pub(super) const WEBHOOK_CONFIGURATIONS: &str = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations";

/// One run's objects. They all have its name as the label `example`.
pub(super) struct Workload {
    name: String,
    pods: u32,
}

impl Workload {
    pub(super) fn new(pods: u32) -> Self {
        // The name is random, so an object that has it can only be this run's.
        Self { name: format!("load-{:08x}", rand::random::<u32>()), pods }
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn pods(&self) -> u32 {
        self.pods
    }

    pub(super) fn labels(&self) -> Value {
        json!({"example": self.name})
    }

    pub(super) fn selector(&self) -> String {
        format!("example={}", self.name)
    }

    /// The namespace of a ReplicaSet. Consecutive ones are in different namespaces, so every worker has work at once.
    pub(super) fn namespace(&self, index: u32) -> String {
        format!("{}-{}", self.name, index % NAMESPACES)
    }

    /// A Pod that no scheduler places, so the backlog needs no nodes.
    pub(super) fn pod(&self) -> Value {
        json!({
            "metadata": {"labels": self.labels()},
            "spec": {
                "schedulerName": "none",
                "automountServiceAccountToken": false,
                "containers": [{"name": "pause", "image": "trireme.local/pause:1"}],
            },
        })
    }

    pub(super) async fn create_namespaces(&self, api: &Api) -> anyhow::Result<()> {
        for_each_index(self.namespace_count(), async |index| {
            let namespace = json!({"metadata": {"name": self.namespace(index), "labels": self.labels()}});
            requests::create(api, "/api/v1/namespaces", &namespace, Tracing::Off).await
        })
        .await
    }

    pub(super) async fn create_replica_sets(&self, api: &Api) -> anyhow::Result<()> {
        for_each_index(self.pods, async |index| {
            let collection = format!("/apis/apps/v1/namespaces/{}/replicasets", self.namespace(index));
            let tracing = if index.is_multiple_of(TRACED_SHARE) { Tracing::On } else { Tracing::Off };
            requests::create(api, &collection, &self.replica_set(index), tracing).await
        })
        .await
    }

    /// Deletes the namespaces, and with them everything else but the webhook's configuration, which goes last.
    pub(super) async fn delete(&self, api: &Api) -> anyhow::Result<()> {
        for_each_index(self.namespace_count(), async |index| {
            requests::delete(api, &format!("/api/v1/namespaces/{}", self.namespace(index))).await
        })
        .await?;

        self.delete_webhook(api).await
    }

    pub(super) async fn delete_webhook(&self, api: &Api) -> anyhow::Result<()> {
        requests::delete(api, &format!("{WEBHOOK_CONFIGURATIONS}/{}", self.name)).await
    }

    fn namespace_count(&self) -> u32 {
        NAMESPACES.min(self.pods)
    }

    fn replica_set(&self, index: u32) -> Value {
        let name = format!("load-{index}");
        let mut template = self.pod();
        template["metadata"]["labels"]["app"] = json!(name);

        json!({
            "metadata": {"name": name},
            "spec": {"replicas": 1, "selector": {"matchLabels": {"app": name}}, "template": template},
        })
    }
}

/// Runs `write` for each index below `count`, a few at a time, until one fails.
async fn for_each_index(count: u32, write: impl AsyncFn(u32) -> anyhow::Result<()>) -> anyhow::Result<()> {
    stream::iter(0..count).map(|index| write(index)).buffer_unordered(CONCURRENCY).try_collect().await
}
