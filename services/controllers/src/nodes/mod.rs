//! The node controllers: health, its consequences for Pods, and Pod CIDRs.

mod health;
pub(crate) mod ipam;
pub(crate) mod lifecycle;
mod monitor;
pub(crate) mod pod_gc;
pub(crate) mod readiness;
mod taints;
pub(crate) mod tolerations;
pub(crate) mod ttl;
mod zones;

use k8s_openapi::api::core::v1::{Node, ObjectReference};
use trireme_client::{EventRecorder, EventType, Object};

/// The reference for events about a node.
fn reference(node: &Node) -> ObjectReference {
    ObjectReference {
        api_version: Some("v1".to_owned()),
        kind: Some("Node".to_owned()),
        name: node.metadata.name.clone(),
        uid: Some(node.uid().to_owned()),
        ..ObjectReference::default()
    }
}

fn record_event(events: &EventRecorder, node: &Node, reason: &str, message: &str) {
    let name = node.metadata.name.as_deref().unwrap_or_default();
    events.event_for(reference(node), EventType::Normal, reason, format!("Node {name} event: {message}"));
}

fn record_status_event(events: &EventRecorder, node: &Node, status: &str) {
    let name = node.metadata.name.as_deref().unwrap_or_default();
    events.event_for(reference(node), EventType::Normal, status, format!("Node {name} status is now: {status}"));
}
