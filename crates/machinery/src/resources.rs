//! Resource lists, and a Pod's effective requests and limits, on which admission, the scheduler and `trireme why` must
//! agree.

use std::collections::BTreeMap;

use crate::quantity::Quantity;
use crate::tree::items;
use serde_json::{Map, Value};

/// Amounts by name.
pub type Resources = BTreeMap<String, Quantity>;

/// Parses a map of quantities, skipping invalid ones (validation rejects them).
#[must_use]
pub fn read(map: &Value) -> Resources {
    let entries = map.as_object().into_iter().flatten();
    entries.filter_map(|(name, amount)| Some((name.clone(), parse(amount)?))).collect()
}

/// Parses one quantity.
#[must_use]
pub fn parse(amount: &Value) -> Option<Quantity> {
    match amount {
        Value::String(text) => Quantity::parse(text).ok(),
        Value::Number(number) => Quantity::parse(&number.to_string()).ok(),
        _ => None,
    }
}

/// Serializes a map of quantities.
#[must_use]
pub fn write(resources: &Resources) -> Value {
    Value::Object(
        resources.iter().map(|(name, amount)| (name.clone(), Value::String(amount.to_string()))).collect::<Map<_, _>>(),
    )
}

/// Adds amounts.
pub fn add(total: &mut Resources, other: &Resources) {
    for (name, amount) in other {
        let sum = total.get(name).map_or_else(|| amount.clone(), |current| current.add(amount));
        total.insert(name.clone(), sum);
    }
}

fn merge_max(total: &mut Resources, other: &Resources) {
    for (name, amount) in other {
        match total.get(name) {
            Some(current) if current >= amount => {}
            _ => _ = total.insert(name.clone(), amount.clone()),
        }
    }
}

/// A Pod's effective `requests` or `limits`: the sum over its containers, or the peak during initialization if that is
/// larger. Sidecars count towards both.
#[must_use]
pub fn of_pod(spec: &Value, field: &str) -> Resources {
    total(spec, field, |container| read(&container["resources"][field]))
}

/// Like [`of_pod`], plus the runtime overhead.
#[must_use]
pub fn of_pod_with_overhead(spec: &Value, field: &str) -> Resources {
    with_overhead(of_pod(spec, field), spec, field)
}

/// A Pod's resources, including the runtime overhead. During a resize, each container counts with the larger of its
/// current and desired resources. If the resize is infeasible, the current ones count.
#[must_use]
pub fn effective_for_pod(pod: &Value, field: &str) -> Resources {
    let (spec, status) = (&pod["spec"], &pod["status"]);
    let is_infeasible = items(&status["conditions"])
        .any(|condition| condition["type"] == "PodResizePending" && condition["reason"] == "Infeasible");
    let find_status = |name: &Value| {
        let mut statuses = items(&status["containerStatuses"]).chain(items(&status["initContainerStatuses"]));
        statuses.find(|entry| entry["name"] == *name && entry["resources"].is_object())
    };
    let resources = total(spec, field, |container| {
        let desired = read(&container["resources"][field]);
        let Some(container_status) = find_status(&container["name"]) else { return desired };
        let mut amounts = if is_infeasible { Resources::new() } else { desired };
        merge_max(&mut amounts, &read(&container_status["resources"][field]));
        if field == "requests" {
            merge_max(&mut amounts, &read(&container_status["allocatedResources"]));
        }
        amounts
    });
    with_overhead(resources, spec, field)
}

/// Sums over the containers, using `resources_of` for each one's resources.
fn total(spec: &Value, field: &str, resources_of: impl Fn(&Value) -> Resources) -> Resources {
    let mut total = Resources::new();
    for container in items(&spec["containers"]) {
        add(&mut total, &resources_of(container));
    }
    let (mut sidecars, mut init_peak) = (Resources::new(), Resources::new());
    for container in items(&spec["initContainers"]) {
        let resources = resources_of(container);
        let mut concurrent = sidecars.clone();
        add(&mut concurrent, &resources);
        if container["restartPolicy"] == "Always" {
            add(&mut total, &resources);
            sidecars = concurrent.clone();
        }
        merge_max(&mut init_peak, &concurrent);
    }
    merge_max(&mut total, &init_peak);
    for (name, amount) in read(&spec["resources"][field]) {
        total.insert(name, amount);
    }
    total
}

fn with_overhead(mut total: Resources, spec: &Value, field: &str) -> Resources {
    for (name, amount) in read(&spec["overhead"]) {
        // Overhead does not create a limit where there is none.
        if field == "requests" || total.contains_key(&name) {
            let sum = total.get(&name).map_or_else(|| amount.clone(), |current| current.add(&amount));
            total.insert(name, sum);
        }
    }
    total
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn init_containers_count_if_they_request_more() {
        let cpu = |amount: &str| json!({"resources": {"requests": {"cpu": amount}}});
        let mut sidecar = cpu("100m");
        sidecar["restartPolicy"] = json!("Always");
        let spec = json!({"containers": [cpu("200m"), cpu("300m")], "initContainers": [sidecar, cpu("1")]});
        assert_eq!(of_pod(&spec, "requests")["cpu"].to_string(), "1100m");
        let small = json!({"containers": [cpu("200m")], "initContainers": [cpu("100m")]});
        assert_eq!(of_pod(&small, "requests")["cpu"].to_string(), "200m");
    }

    #[test]
    fn a_resizing_pod_counts_the_larger_amount() {
        let cpu = |amount: &str| json!({"requests": {"cpu": amount}});
        let pod = |desired: &str, actual: &str, conditions: Value| {
            json!({
                "spec": {"containers": [{"name": "c", "resources": cpu(desired)}], "overhead": {"cpu": "1m"}},
                "status": {"conditions": conditions, "containerStatuses": [{"name": "c", "resources": cpu(actual)}]},
            })
        };
        let cpu_request = |pod: &Value| effective_for_pod(pod, "requests")["cpu"].to_string();
        assert_eq!(cpu_request(&pod("200m", "100m", json!([]))), "201m");
        assert_eq!(cpu_request(&pod("100m", "200m", json!([]))), "201m");
        let infeasible = json!([{"type": "PodResizePending", "status": "True", "reason": "Infeasible"}]);
        assert_eq!(cpu_request(&pod("200m", "100m", infeasible)), "101m");
        assert!(effective_for_pod(&pod("200m", "100m", json!([])), "limits").is_empty());
    }
}
