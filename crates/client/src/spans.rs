//! Describes the spans that are about a Pod, and sends this process's spans to the recorder through the API server.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use trireme_history::OTLP_PATH;
use trireme_telemetry::attributes::{MESSAGING_OPERATION, POD_UID};
use trireme_telemetry::{Builder, Kind, outbox};

use crate::{Client, Tasks};

/// Creates a builder for the span of an `operation`, such as `schedule`, with which a component reacts to a Pod.
pub fn pod_span(operation: &str, pod: &ObjectMeta) -> Builder {
    let namespace = pod.namespace.as_deref().unwrap_or_default();
    let name = pod.name.as_deref().unwrap_or_default();

    // An operator may name its Pods in any way, so their owner is the better guide. That of a mirror Pod is its node.
    let mut owners = pod.owner_references.iter().flatten();
    let owner = owners.find(|owner| owner.controller == Some(true) && owner.kind != "Node");

    trireme_telemetry::span_about(operation, namespace, name, owner.map(|owner| owner.name.as_str()))
        .kind(Kind::Consumer)
        .attribute(MESSAGING_OPERATION, "process")
        .attribute(POD_UID, pod.uid.clone().unwrap_or_default())
}

impl Client {
    /// Starts sending the spans of this process to the cluster's recorder. Call it for one client per process.
    pub fn record_spans(&self, tasks: &Tasks) {
        let client = self.clone();
        tasks.spawn("record spans", async move {
            let rest = client.rest();
            outbox::forward(|batch| async move {
                let result = rest.post_path(OTLP_PATH, outbox::MEDIA_TYPE, batch).await;
                result.inspect_err(|error| tracing::debug!(%error, "failed to send spans to the recorder")).ok()
            })
            .await;
        });
    }
}
