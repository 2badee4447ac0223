//! The Pod that the informer caches.
//!
//! k8s-openapi stores every optional struct inline, so each container takes over 2 kB and each volume over 3 kB. What
//! scheduling needs of them is computed once, on decoding, and they are dropped.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{Affinity, Pod, PodSpec, PodStatus};
use serde::Deserialize;
use trireme_client::Kept;
use trireme_machinery::shard::Identity;

use super::PodInfo;

#[derive(Debug, Clone, Deserialize)]
#[serde(from = "Pod")]
pub(crate) struct SlimPod(pub(crate) Arc<PodInfo>);

impl From<Pod> for SlimPod {
    fn from(pod: Pod) -> Self {
        let mut info = PodInfo::new(Arc::new(pod));
        let is_pending = info.node_name().is_empty();
        let pod = Arc::make_mut(&mut info.pod);
        pod.metadata.annotations = None;
        pod.metadata.managed_fields = None;
        pod.spec = pod.spec.take().map(|spec| slim_spec(spec, is_pending));
        pod.status = pod.status.take().map(|status| slim_status(status, is_pending));
        if !is_pending {
            pod.metadata.owner_references = None;
        }
        Self(Arc::new(info))
    }
}

fn slim_spec(spec: PodSpec, is_pending: bool) -> PodSpec {
    let placed = PodSpec { node_name: spec.node_name, priority: spec.priority, ..PodSpec::default() };
    if !is_pending {
        return placed;
    }
    PodSpec {
        affinity: spec.affinity.map(|all| Affinity { node_affinity: all.node_affinity, ..Affinity::default() }),
        preemption_policy: spec.preemption_policy,
        scheduler_name: spec.scheduler_name,
        scheduling_gates: spec.scheduling_gates,
        tolerations: spec.tolerations,
        topology_spread_constraints: spec.topology_spread_constraints,
        ..placed
    }
}

fn slim_status(status: PodStatus, is_pending: bool) -> PodStatus {
    let wanted = if is_pending { "PodScheduled" } else { "DisruptionTarget" };
    let condition = status.conditions.into_iter().flatten().find(|condition| condition.type_ == wanted);
    PodStatus {
        conditions: condition.map(|condition| vec![condition]),
        nominated_node_name: status.nominated_node_name,
        start_time: status.start_time,
        ..PodStatus::default()
    }
}

impl Kept for SlimPod {
    fn identity(&self) -> Identity<'_> {
        self.0.pod.identity()
    }

    fn revision(&self) -> i64 {
        self.0.pod.revision()
    }

    fn is_deleting(&self) -> bool {
        self.0.is_terminating()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::pod;

    #[test]
    fn containers_and_volumes_are_dropped_but_still_count() {
        let volumes = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]);
        let full = pod("p").cpu("2").set(&["spec", "volumes"], volumes).set(&["spec", "tolerations"], json!([{}]));
        let SlimPod(slim) = Arc::unwrap_or_clone(full.build()).into();
        let spec = slim.spec().unwrap();
        assert!(spec.containers.is_empty() && spec.volumes.is_none());
        assert_eq!((slim.requests.milli_cpu, slim.tolerations().len()), (2000, 1));
        assert_eq!([&slim.images[0], &slim.claims[0].key.name], ["img:1", "data"]);
    }
}
