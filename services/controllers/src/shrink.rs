//! Transforms that reduce the memory of the most numerous cached objects.

use k8s_openapi::api::core::v1::Node;
use trireme_client::Interner;

use crate::common::owner;
use crate::slim::{Pod, Volume};

/// Frees the spare capacity of every list in a decoded value. A decoded list has room for at least four items.
///
/// It copies the value, because the allocator leaves a block as it is when asked to shrink it by half or less.
pub(crate) fn to_fit<T: Clone>(value: &mut T) {
    *value = value.clone();
}

/// Drops a Node's images, which are most of its size.
pub(crate) fn node(node: &mut Node) {
    if let Some(status) = &mut node.status {
        status.images = None;
    }
    to_fit(node);
}

/// Drops the volumes that have no claim, and lets the Pods of one controller share their containers and tolerations,
/// which are a quarter of a cached Pod's size.
pub(crate) fn pods() -> impl Fn(&mut Pod) + Send + Sync {
    let containers = Interner::default();
    let tolerations = Interner::default();
    move |pod: &mut Pod| {
        to_fit(&mut pod.metadata.owner_references);
        to_fit(&mut pod.status);
        let Some(spec) = &mut pod.spec else { return };
        spec.volumes = spec.volumes.take().map(|volumes| volumes.into_iter().filter(Volume::has_claim).collect());
        let Some(controller) = owner::controller_of(&pod.metadata) else { return };
        spec.containers = containers.share(&controller.uid, spec.containers.clone());
        spec.tolerations = spec.tolerations.take().map(|own| tolerations.share(&controller.uid, own));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_pod_keeps_its_content_without_spare_capacity() {
        let owner = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": "1"});
        let status = json!({"conditions": [{"type": "Ready", "status": "True"}]});
        let text = json!({"metadata": {"ownerReferences": [owner]}, "status": status}).to_string();
        let mut pod: Pod = serde_json::from_str(&text).unwrap();
        let content = json!(pod);
        pods()(&mut pod);
        assert_eq!(json!(pod), content);
        assert_eq!(pod.metadata.owner_references.unwrap().capacity(), 1);
    }
}
