//! LimitRanger: applies default requests and limits, and enforces their bounds.

use std::sync::Arc;

use async_trait::async_trait;
use serde_json::Value;
use trireme_kinds::Kind;
use trireme_machinery::quantity::Quantity;
use trireme_machinery::resources::{self, Resources};
use trireme_machinery::status::Status;
use trireme_machinery::{field, meta};

use super::limits::Limits;
use super::{Attributes, Operation, Plugin};
use crate::pod::{items, text};
use crate::types::Objects;

const ANNOTATION: &str = "kubernetes.io/limit-ranger";

/// The `LimitRanger` admission plugin.
pub(crate) struct LimitRanger {
    ranges: Limits,
}

impl LimitRanger {
    /// Reads `ranges` from the cache, falling back to the store if the cache has none.
    #[must_use]
    pub(crate) fn new(objects: Arc<dyn Objects>, ranges: Arc<Kind>) -> Self {
        Self { ranges: Limits::new(objects, ranges) }
    }

    async fn ranges(&self, attributes: &Attributes<'_>) -> Result<Vec<Value>, Status> {
        Ok(self.ranges.list(attributes.namespace).await?.iter().map(|range| range.value()).collect())
    }
}

/// Whether limits apply to this write at all.
fn applies(attributes: &Attributes<'_>) -> bool {
    if attributes.old.is_some_and(meta::is_deleting) || attributes.object().is_null() {
        return false;
    }
    let is_create = attributes.operation == Operation::Create && attributes.is_resource("", "pods");
    let is_resize = attributes.operation == Operation::Update && attributes.is_subresource("", "pods", "resize");
    let is_claim = matches!(attributes.operation, Operation::Create | Operation::Update)
        && attributes.is_resource("", "persistentvolumeclaims");
    is_create || is_resize || is_claim
}

#[async_trait]
impl Plugin for LimitRanger {
    fn name(&self) -> &'static str {
        "LimitRanger"
    }

    async fn mutate(&self, attributes: &mut Attributes<'_>) -> Result<(), Status> {
        if !applies(attributes) || attributes.kind.plural != "pods" {
            return Ok(());
        }
        let ranges = self.ranges(attributes).await?;
        if let Some(pod) = attributes.object.as_deref_mut() {
            ranges.iter().for_each(|range| set_defaults(range, pod));
        }
        Ok(())
    }

    async fn validate(&self, attributes: &Attributes<'_>) -> Result<(), Status> {
        if !applies(attributes) {
            return Ok(());
        }
        for range in self.ranges(attributes).await? {
            let errors = if attributes.kind.plural == "pods" {
                check_pod(&range, &attributes.object()["spec"])
            } else {
                check_claim(&range, &attributes.object()["spec"])
            };
            if !errors.is_empty() {
                return Err(attributes.forbidden(field::aggregate(&errors)));
            }
        }
        Ok(())
    }
}

fn limits<'a>(range: &'a Value, limit_type: &'a str) -> impl Iterator<Item = &'a Value> {
    items(&range["spec"]["limits"]).filter(move |limit| limit["type"] == limit_type)
}

fn set_defaults(range: &Value, pod: &mut Value) {
    let (mut default_requests, mut default_limits) = (serde_json::Map::new(), serde_json::Map::new());
    for limit in limits(range, "Container") {
        default_requests.extend(limit["defaultRequest"].as_object().cloned().unwrap_or_default());
        default_limits.extend(limit["default"].as_object().cloned().unwrap_or_default());
    }
    let mut notes = Vec::new();
    for (list, container_type) in [("containers", "container"), ("initContainers", "init container")] {
        let containers = pod.pointer_mut(&format!("/spec/{list}")).and_then(Value::as_array_mut);
        for container in containers.into_iter().flatten() {
            let name = text(container, "name").to_owned();
            let mut fill = |field: &str, defaults: &serde_json::Map<String, Value>| {
                let mut defaulted = Vec::new();
                for (resource, amount) in defaults {
                    if container["resources"][field].get(resource).is_none() {
                        container["resources"][field][resource] = amount.clone();
                        defaulted.push(resource.clone());
                    }
                }
                defaulted
            };
            let set_limits = fill("limits", &default_limits);
            let set_requests = fill("requests", &default_requests);
            if !set_requests.is_empty() {
                notes.push(format!("{} request for {container_type} {name}", set_requests.join(", ")));
            }
            if !set_limits.is_empty() {
                notes.push(format!("{} limit for {container_type} {name}", set_limits.join(", ")));
            }
        }
    }
    if !notes.is_empty() {
        meta::set_annotation(pod, ANNOTATION, &format!("LimitRanger plugin set: {}", notes.join("; ")));
    }
}

/// The requests and limits of the item being checked.
struct Requirements {
    requests: Resources,
    limits: Resources,
}

fn check_pod(range: &Value, spec: &Value) -> Vec<String> {
    let mut errors = Vec::new();
    let containers = items(&spec["containers"]).chain(items(&spec["initContainers"]));
    let containers: Vec<Requirements> = containers
        .map(|container| Requirements {
            requests: resources::read(&container["resources"]["requests"]),
            limits: resources::read(&container["resources"]["limits"]),
        })
        .collect();
    let pod = Requirements { requests: resources::of_pod(spec, "requests"), limits: resources::of_pod(spec, "limits") };
    for limit in items(&range["spec"]["limits"]) {
        match text(limit, "type") {
            "Container" => {
                containers.iter().for_each(|requested| check_constraints("Container", limit, requested, &mut errors))
            }
            "Pod" => check_constraints("Pod", limit, &pod, &mut errors),
            _ => {}
        }
    }
    errors
}

fn check_constraints(limit_type: &str, limit: &Value, requested: &Requirements, errors: &mut Vec<String>) {
    for (resource, bound) in resources::read(&limit["min"]) {
        errors.extend(check_min(limit_type, &resource, &bound, requested));
    }
    for (resource, bound) in resources::read(&limit["max"]) {
        errors.extend(check_max(limit_type, &resource, &bound, requested));
    }
    for (resource, bound) in resources::read(&limit["maxLimitRequestRatio"]) {
        errors.extend(check_ratio(limit_type, &resource, &bound, requested));
    }
}

fn check_claim(range: &Value, spec: &Value) -> Vec<String> {
    const LIMIT_TYPE: &str = "PersistentVolumeClaim";
    let requested =
        Requirements { requests: resources::read(&spec["resources"]["requests"]), limits: Resources::new() };
    let mut errors = Vec::new();
    for limit in limits(range, LIMIT_TYPE) {
        for (resource, bound) in resources::read(&limit["min"]) {
            errors.extend(check_min(LIMIT_TYPE, &resource, &bound, &requested));
        }
        for (resource, bound) in resources::read(&limit["max"]) {
            let prefix = format!("maximum {resource} usage per {LIMIT_TYPE} is {bound}");
            match requested.requests.get(&resource) {
                None => errors.push(format!("{prefix}.  No request is specified")),
                Some(request) if *request > bound => errors.push(format!("{prefix}, but request is {request}")),
                Some(_) => {}
            }
        }
    }
    errors
}

fn check_min(limit_type: &str, resource: &str, bound: &Quantity, requested: &Requirements) -> Option<String> {
    let prefix = format!("minimum {resource} usage per {limit_type} is {bound}");
    let Some(request) = requested.requests.get(resource) else {
        return Some(format!("{prefix}.  No request is specified"));
    };
    if request < bound {
        return Some(format!("{prefix}, but request is {request}"));
    }
    let limit = requested.limits.get(resource).filter(|limit| *limit < bound)?;
    Some(format!("{prefix}, but limit is {limit}"))
}

fn check_max(limit_type: &str, resource: &str, bound: &Quantity, requested: &Requirements) -> Option<String> {
    let prefix = format!("maximum {resource} usage per {limit_type} is {bound}");
    let Some(limit) = requested.limits.get(resource) else { return Some(format!("{prefix}.  No limit is specified")) };
    if limit > bound {
        return Some(format!("{prefix}, but limit is {limit}"));
    }
    let request = requested.requests.get(resource).filter(|request| *request > bound)?;
    Some(format!("{prefix}, but request is {request}"))
}

fn check_ratio(limit_type: &str, resource: &str, bound: &Quantity, requested: &Requirements) -> Option<String> {
    let prefix = format!("{resource} max limit to request ratio per {limit_type} is {bound}");
    // Use whole milli-units, which floats represent exactly. Otherwise 2.1 / 0.7 would exceed 3.
    let milli = |amount: &Quantity| (amount.as_f64() * 1000.0).round().max(1.0);
    let nonzero_milli = |resources: &Resources| resources.get(resource).filter(|amount| !amount.is_zero()).map(milli);
    let Some(request) = nonzero_milli(&requested.requests) else {
        return Some(format!("{prefix}, but no request is specified or request is 0"));
    };
    let Some(limit) = nonzero_milli(&requested.limits) else {
        return Some(format!("{prefix}, but no limit is specified or limit is 0"));
    };
    let ratio = limit / request;
    (ratio * 1000.0 > milli(bound)).then(|| format!("{prefix}, but provided ratio is {ratio:.6}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admission::testing::{FakeStore, validate_pod};
    use serde_json::json;

    fn container(requests: Value, limits: Value) -> Value {
        json!({"name": "c", "resources": {"requests": requests, "limits": limits}})
    }

    fn range(limit: Value) -> Value {
        json!({"spec": {"limits": [limit]}})
    }

    #[test]
    fn limit_errors_match_upstream() {
        let max = range(json!({"type": "Container", "max": {"cpu": "500m"}}));
        let spec = json!({"containers": [container(json!({}), json!({"cpu": "1"}))]});
        assert_eq!(check_pod(&max, &spec), ["maximum cpu usage per Container is 500m, but limit is 1"]);
        let max_ratio = range(json!({"type": "Container", "maxLimitRequestRatio": {"cpu": "2"}}));
        let spec = json!({"containers": [container(json!({"cpu": "100m"}), json!({"cpu": "1"}))]});
        assert_eq!(
            check_pod(&max_ratio, &spec),
            ["cpu max limit to request ratio per Container is 2, but provided ratio is 10.000000"]
        );
    }

    #[tokio::test]
    async fn uncached_range_is_read_from_the_store() {
        let mut range = range(json!({"type": "Pod", "max": {"cpu": "1"}}));
        range["apiVersion"] = json!("v1");
        range["kind"] = json!("LimitRange");
        range["metadata"] = json!({"name": "r", "namespace": "new"});
        let registry = trireme_kinds::Registry::builtin();
        let ranges = registry.by_resource("", "v1", "limitranges").unwrap();
        let plugin = LimitRanger::new(FakeStore::uncached(vec![range]), ranges);
        let pod =
            json!({"metadata": {"name": "p"}, "spec": {"containers": [container(json!({}), json!({"cpu": "2"}))]}});
        let rejected = validate_pod(&plugin, pod).await.unwrap_err();
        assert!(rejected.message.contains("maximum cpu usage per Pod is 1, but limit is 2"), "{rejected:?}");
    }

    #[test]
    fn defaults_are_recorded_in_an_annotation() {
        let defaults = range(json!({"type": "Container", "default": {"cpu": "1"}, "defaultRequest": {"cpu": "100m"}}));
        let mut pod = json!({"metadata": {}, "spec": {"containers": [{"name": "c", "resources": {}}]}});
        set_defaults(&defaults, &mut pod);
        assert_eq!(
            pod["spec"]["containers"][0]["resources"],
            json!({"limits": {"cpu": "1"}, "requests": {"cpu": "100m"}})
        );
        assert_eq!(
            meta::annotation(&pod, ANNOTATION),
            Some("LimitRanger plugin set: cpu request for container c; cpu limit for container c")
        );
    }

    #[test]
    fn ratio_limit_is_inclusive() {
        let max_ratio = range(json!({"type": "Container", "maxLimitRequestRatio": {"cpu": "3"}}));
        for request in 1..1000 {
            let cpu = |milli: u32| json!({"cpu": format!("{milli}m")});
            let errors = check_pod(&max_ratio, &json!({"containers": [container(cpu(request), cpu(3 * request))]}));
            assert!(errors.is_empty(), "{errors:?}");
        }
    }
}
