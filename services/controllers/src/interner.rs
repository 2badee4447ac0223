//! Lets the cached Pods of one controller share their containers and tolerations, which are a quarter of their size.

use std::collections::HashMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Toleration;
use parking_lot::Mutex;

use crate::common::owner;
use crate::slim::{Container, Pod};

/// The interner is cleared when it has this many controllers, so that deleted ones do not accumulate.
const CAPACITY: usize = 8192;

/// The parts of each controller's latest Pod, by the controller's UID.
#[derive(Default)]
pub(crate) struct Interner(Mutex<HashMap<String, Parts>>);

#[derive(Clone, PartialEq)]
struct Parts {
    containers: Arc<[Container]>,
    tolerations: Option<Arc<[Toleration]>>,
}

impl Interner {
    /// Replaces parts of the Pod with equal ones of an earlier Pod.
    pub(crate) fn intern(&self, pod: &mut Pod) {
        let (Some(controller), Some(spec)) = (owner::controller_of(&pod.metadata), &mut pod.spec) else { return };
        let parts = Parts { containers: spec.containers.clone(), tolerations: spec.tolerations.clone() };
        let mut latest = self.0.lock();
        if let Some(shared) = latest.get(&controller.uid).filter(|shared| **shared == parts) {
            Parts { containers: spec.containers, tolerations: spec.tolerations } = shared.clone();
            return;
        }
        if latest.len() >= CAPACITY {
            latest.clear();
        }
        latest.insert(controller.uid.clone(), parts);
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
