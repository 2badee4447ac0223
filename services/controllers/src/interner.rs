//! Lets the cached Pods of one controller share their containers and tolerations, which are a quarter of a cached Pod's
//! size.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Toleration;
use trireme_service::cache::LookupCache;

use crate::common::owner;
use crate::slim::{Container, Pod};

/// The maximum number of controllers, so that deleted ones do not accumulate.
const CAPACITY: usize = 8192;

/// The fields of each controller's latest Pod, by the controller's UID.
pub(crate) struct Interner(LookupCache<SharedFields, String>);

#[derive(Clone, PartialEq)]
struct SharedFields {
    containers: Arc<[Container]>,
    tolerations: Option<Arc<[Toleration]>>,
}

impl Default for Interner {
    fn default() -> Self {
        Self(LookupCache::new(CAPACITY))
    }
}

impl Interner {
    /// Replaces fields of the Pod with equal ones of an earlier Pod.
    pub(crate) fn intern(&self, pod: &mut Pod) {
        let (Some(controller), Some(spec)) = (owner::controller_of(&pod.metadata), &mut pod.spec) else { return };
        let fields = SharedFields { containers: spec.containers.clone(), tolerations: spec.tolerations.clone() };
        match self.0.get(&controller.uid).filter(|shared| *shared == fields) {
            Some(shared) => SharedFields { containers: spec.containers, tolerations: spec.tolerations } = shared,
            None => self.0.put_without_ttl(controller.uid.clone(), fields),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_equal_parts_are_shared() {
        let interner = Interner::default();
        let containers = |cpu: &str| {
            let owner =
                json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": "u", "controller": true});
            let spec = json!({"containers": [{"name": "c", "resources": {"requests": {"cpu": cpu}}}]});
            let pod = json!({"metadata": {"ownerReferences": [owner]}, "spec": spec});
            let mut pod: Pod = serde_json::from_value(pod).unwrap();
            interner.intern(&mut pod);
            pod.spec.unwrap().containers
        };
        let [first, sibling, resized] = ["1", "1", "2"].map(containers);
        assert!(Arc::ptr_eq(&first, &sibling));
        assert_eq!(json!(resized[0].resources), json!({"requests": {"cpu": "2"}}));
    }
}
