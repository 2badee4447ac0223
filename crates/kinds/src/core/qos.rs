//! Computes a Pod's QoS class.

use serde_json::Value;
use trireme_machinery::quantity::Quantity;

use crate::json;

/// `Guaranteed`, `Burstable` or `BestEffort`.
pub(crate) fn class(pod: &Value) -> &'static str {
    let pod_resources = json::at(pod, "spec.resources");
    if ["requests", "limits"].iter().any(|kind| pod_resources[kind].as_object().is_some_and(|r| !r.is_empty())) {
        return requirements_class(pod_resources);
    }
    let containers = ["spec.initContainers", "spec.containers"].into_iter().flat_map(|list| json::list(pod, list));
    let mut classes = containers.map(|c| requirements_class(&c["resources"]));
    let Some(first) = classes.next() else { return "BestEffort" };
    if first == "Burstable" || classes.any(|class| class != first) { "Burstable" } else { first }
}

/// The class for the resources of one container or of the whole Pod.
fn requirements_class(resources: &Value) -> &'static str {
    let amount = |kind: &str, resource: &str| -> Option<Quantity> {
        let quantity = Quantity::parse(resources[kind][resource].as_str()?).ok()?;
        (!quantity.is_zero() && !quantity.is_negative()).then_some(quantity)
    };
    let mut guaranteed = true;
    let mut has_any = false;
    for resource in ["cpu", "memory"] {
        let (request, limit) = (amount("requests", resource), amount("limits", resource));
        has_any |= request.is_some() || limit.is_some();
        guaranteed &= limit.is_some() && request == limit;
    }
    match (has_any, guaranteed) {
        (false, _) => "BestEffort",
        (true, true) => "Guaranteed",
        (true, false) => "Burstable",
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod(resources: &Value) -> Value {
        json!({"spec": {"containers": [{"name": "c", "resources": resources}]}})
    }

    #[test]
    fn class_follows_requests_and_limits() {
        assert_eq!(class(&pod(&json!({}))), "BestEffort");
        assert_eq!(class(&pod(&json!({"requests": {"cpu": "1"}}))), "Burstable");
        let both = json!({"cpu": "1", "memory": "1Gi"});
        assert_eq!(class(&pod(&json!({"requests": both, "limits": both}))), "Guaranteed");
    }
}
