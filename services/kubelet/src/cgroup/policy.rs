//! The settings of the Pods' cgroups.

use crate::model::qos::{self, Class};
use crate::model::resources;
use k8s_openapi::api::core::v1::{Container, Pod};
use std::collections::BTreeMap;
use std::path::PathBuf;
use trireme_machinery::quantity::Quantity;

#[derive(Debug, Clone, Default)]
pub(crate) struct CgroupPolicy {
    /// The sum of `systemReserved` and `kubeReserved`, by resource.
    pub(crate) reserved: BTreeMap<String, Quantity>,
    /// Whether the cgroup of all Pods is limited to the unreserved resources.
    pub(crate) enforce_allocatable: bool,
    pub(crate) reserved_cgroups: Vec<ReservedCgroup>,
    pub(crate) pod_pids_limit: Option<i64>,
    pub(crate) single_process_oom_kill: Option<bool>,
    pub(crate) limited_swap: bool,
    /// The node's swap divided by its memory. It is set at startup, and only with `limited_swap`.
    pub(crate) swap_per_requested_byte: f64,
}

impl CgroupPolicy {
    /// A container's swap in bytes. Only a container that may exceed its memory request gets any.
    pub(super) fn swap_limit(&self, pod: &Pod, container: &Container) -> i64 {
        let requirements = container.resources.as_ref();
        let request = resources::request_memory(requirements);
        let limit = resources::whole_units(requirements.and_then(|it| it.limits.as_ref()), "memory");
        if qos::class(pod) != Class::Burstable || qos::is_critical(pod) || request == limit {
            return 0;
        }
        (request.unwrap_or_default() as f64 * self.swap_per_requested_byte) as i64
    }
}

/// An existing cgroup of the system's or of Kubernetes' daemons, which may be limited to their reservation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ReservedCgroup {
    pub(crate) path: PathBuf,
    /// The reserved amounts that are enforced, by resource.
    pub(crate) limits: BTreeMap<String, Quantity>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn swap_is_proportional_to_a_burstable_memory_request() {
        let policy = CgroupPolicy { swap_per_requested_byte: 0.5, ..CgroupPolicy::default() };
        for (resources, priority, expected) in [
            (json!({"requests": {"memory": "2Ki"}}), 0, 1024),
            (json!({"requests": {"memory": "2Ki"}}), 2_000_000_000, 0),
            (json!({"requests": {"memory": "2Ki"}, "limits": {"memory": "2Ki"}}), 0, 0),
            (json!({"requests": {"cpu": "1"}}), 0, 0),
        ] {
            let spec = json!({"priority": priority, "containers": [{"name": "a", "resources": resources}]});
            let pod: Pod = serde_json::from_value(json!({"spec": spec})).unwrap();
            assert_eq!(policy.swap_limit(&pod, &pod.spec.as_ref().unwrap().containers[0]), expected, "{spec}");
        }
    }
}
