//! A Pod's QoS class, which determines its place in the cgroup tree and its OOM score.

use super::resources;
use super::view::{self, spec};
use k8s_openapi::api::core::v1::{Pod, ResourceRequirements};
use std::fmt;

/// A quality of service class.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Class {
    /// Every container has limits of CPU and memory, equal to its requests.
    Guaranteed,
    /// Some container has a CPU or memory request or limit.
    Burstable,
    /// No container has one.
    BestEffort,
}

impl fmt::Display for Class {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Guaranteed => "Guaranteed",
            Self::Burstable => "Burstable",
            Self::BestEffort => "BestEffort",
        })
    }
}

/// The class in the Pod's status. A static Pod has none, so its class is computed.
pub(crate) fn class(pod: &Pod) -> Class {
    match pod.status.as_ref().and_then(|status| status.qos_class.as_deref()) {
        Some("Guaranteed") => Class::Guaranteed,
        Some("Burstable") => Class::Burstable,
        Some("BestEffort") => Class::BestEffort,
        _ => compute(pod),
    }
}

/// Whether the Pod is static or has a system-critical priority. The kubelet never evicts such a Pod.
pub(crate) fn is_critical(pod: &Pod) -> bool {
    const SYSTEM_CLUSTER_CRITICAL: i32 = 2_000_000_000;
    view::is_static(pod) || spec(pod).priority.is_some_and(|priority| priority >= SYSTEM_CLUSTER_CRITICAL)
}

fn compute(pod: &Pod) -> Class {
    let pod_level = spec(pod).resources.as_ref();
    let requirements: Vec<Option<&ResourceRequirements>> = match pod_level {
        Some(pod_level) => vec![Some(pod_level)],
        None => spec(pod).containers.iter().chain(view::init_containers(pod)).map(|c| c.resources.as_ref()).collect(),
    };
    let (mut has_resources, mut guaranteed) = (false, !requirements.is_empty());
    for resources in requirements {
        for name in ["cpu", "memory"] {
            let read = |map| resources::milli(map, name).filter(|value| *value > 0);
            let limit = read(resources.and_then(|r| r.limits.as_ref()));
            let request = read(resources.and_then(|r| r.requests.as_ref())).or(limit);
            has_resources |= limit.is_some() || request.is_some();
            guaranteed &= limit.is_some() && limit == request;
        }
    }
    match (has_resources, guaranteed) {
        (false, _) => Class::BestEffort,
        (true, true) => Class::Guaranteed,
        (true, false) => Class::Burstable,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classes() {
        for (resources, class) in [
            (serde_json::json!({}), Class::BestEffort),
            (serde_json::json!({"requests": {"cpu": "0"}}), Class::BestEffort),
            (serde_json::json!({"requests": {"cpu": "1"}}), Class::Burstable),
            (serde_json::json!({"limits": {"cpu": "1", "memory": "1Mi"}}), Class::Guaranteed),
            (
                serde_json::json!({"limits": {"cpu": "1", "memory": "1Mi"}, "requests": {"cpu": "500m"}}),
                Class::Burstable,
            ),
        ] {
            let pod: Pod = serde_json::from_value(serde_json::json!({
                "spec": {"containers": [{"name": "a", "resources": resources}]}
            }))
            .unwrap();
            assert_eq!(compute(&pod), class, "{resources}");
        }
    }
}
