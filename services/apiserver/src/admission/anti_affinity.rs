//! LimitPodHardAntiAffinityTopology: required anti-affinity may use only the hostname topology key.

use async_trait::async_trait;
use trireme_machinery::status::Status;

use super::{Attributes, Operation, Plugin};
use crate::pod::{items, text};

const HOSTNAME: &str = "kubernetes.io/hostname";

/// The `LimitPodHardAntiAffinityTopology` admission plugin.
pub(crate) struct LimitPodHardAntiAffinityTopology;

#[async_trait]
impl Plugin for LimitPodHardAntiAffinityTopology {
    fn name(&self) -> &'static str {
        "LimitPodHardAntiAffinityTopology"
    }

    async fn validate(&self, attributes: &Attributes<'_>) -> Result<(), Status> {
        if !attributes.is_resource("", "pods") || !matches!(attributes.operation, Operation::Create | Operation::Update)
        {
            return Ok(());
        }
        let affinity = &attributes.object()["spec"]["affinity"]["podAntiAffinity"];
        let mut keys =
            items(&affinity["requiredDuringSchedulingIgnoredDuringExecution"]).map(|term| text(term, "topologyKey"));
        match keys.find(|key| *key != HOSTNAME) {
            Some(key) => Err(attributes.forbidden(format!(
                "affinity.PodAntiAffinity.RequiredDuringScheduling has TopologyKey {key} but only key {HOSTNAME} is allowed"
            ))),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::admission::testing::Write;

    #[tokio::test]
    async fn allows_only_the_hostname_topology_key() {
        let validate = async |keys: &[&str]| {
            let terms: Vec<_> = keys.iter().map(|key| json!({"topologyKey": key})).collect();
            let affinity = json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}});
            let pod = json!({"metadata": {"name": "p"}, "spec": {"affinity": affinity}});
            Write::create("", "pods", pod).validate(&LimitPodHardAntiAffinityTopology).await
        };
        assert!(validate(&[]).await.is_ok());
        assert!(validate(&[HOSTNAME]).await.is_ok());
        let rejected = validate(&[HOSTNAME, "zone"]).await.unwrap_err();
        let reason = "pods \"p\" is forbidden: affinity.PodAntiAffinity.RequiredDuringScheduling has TopologyKey zone but only \
                   key kubernetes.io/hostname is allowed";
        assert_eq!((rejected.code, rejected.message.as_str()), (403, reason));
    }
}
