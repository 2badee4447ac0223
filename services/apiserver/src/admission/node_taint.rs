//! TaintNodesByCondition: a new Node gets the not-ready taint, so that no Pod is scheduled to it too early.

use async_trait::async_trait;
use serde_json::json;
use trireme_machinery::status::Status;
use trireme_machinery::tree;

use super::{Attributes, Operation, Plugin};
use crate::pod::items;

const NOT_READY: &str = "node.kubernetes.io/not-ready";

/// The `TaintNodesByCondition` admission plugin.
pub(crate) struct TaintNodesByCondition;

#[async_trait]
impl Plugin for TaintNodesByCondition {
    fn name(&self) -> &'static str {
        "TaintNodesByCondition"
    }

    async fn mutate(&self, attributes: &mut Attributes<'_>) -> Result<(), Status> {
        if !attributes.is_resource("", "nodes") || attributes.operation != Operation::Create {
            return Ok(());
        }
        let Some(node) = attributes.object.as_deref_mut() else { return Ok(()) };
        let spec = &mut node["spec"];
        if items(&spec["taints"]).any(|taint| taint["key"] == NOT_READY && taint["effect"] == "NoSchedule") {
            return Ok(());
        }
        let taint = json!({"key": NOT_READY, "effect": "NoSchedule"});
        tree::push(&mut spec["taints"], taint);
        Ok(())
    }
}
