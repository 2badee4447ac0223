//! Resource lists, and a Pod's effective requests and limits, on which admission, the scheduler and `why` must agree.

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
pub fn add(total: &mut Resources, more: &Resources) {
    for (name, amount) in more {
        let sum = total.get(name).map_or_else(|| amount.clone(), |known| known.add(amount));
        total.insert(name.clone(), sum);
    }
}

fn maximum(total: &mut Resources, other: &Resources) {
    for (name, amount) in other {
        match total.get(name) {
            Some(known) if known >= amount => {}
            _ => _ = total.insert(name.clone(), amount.clone()),
        }
    }
}

/// A Pod's effective `requests` or `limits`: the sum over its containers, or the peak during initialization if that is
/// larger. Sidecars count towards both.
#[must_use]
pub fn of_pod(spec: &Value, which: &str) -> Resources {
    total(spec, which, |container| read(&container["resources"][which]))
}

/// The same, plus the runtime overhead.
#[must_use]
pub fn of_pod_with_overhead(spec: &Value, which: &str) -> Resources {
    with_overhead(of_pod(spec, which), spec, which)
}

/// A Pod's resources, including the runtime overhead. During a resize, each container counts with the larger of its
/// current and desired resources. If the resize is infeasible, the current ones count.
#[must_use]
pub fn taken_by_pod(pod: &Value, which: &str) -> Resources {
    let (spec, status) = (&pod["spec"], &pod["status"]);
    let keeps = items(&status["conditions"])
        .any(|condition| condition["type"] == "PodResizePending" && condition["reason"] == "Infeasible");
    let running = |name: &Value| {
        let mut all = items(&status["containerStatuses"]).chain(items(&status["initContainerStatuses"]));
        all.find(|running| running["name"] == *name && running["resources"].is_object())
    };
    let taken = total(spec, which, |container| {
        let wanted = read(&container["resources"][which]);
        let Some(running) = running(&container["name"]) else { return wanted };
        let mut amounts = if keeps { Resources::new() } else { wanted };
        maximum(&mut amounts, &read(&running["resources"][which]));
        if which == "requests" {
            maximum(&mut amounts, &read(&running["allocatedResources"]));
        }
        amounts
    });
    with_overhead(taken, spec, which)
}

/// Sums over the containers, using `of` for each one's resources.
fn total(spec: &Value, which: &str, of: impl Fn(&Value) -> Resources) -> Resources {
    let mut total = Resources::new();
    for container in items(&spec["containers"]) {
        add(&mut total, &of(container));
    }
    let (mut sidecars, mut initial) = (Resources::new(), Resources::new());
    for container in items(&spec["initContainers"]) {
        let own = of(container);
        let mut at_once = sidecars.clone();
        add(&mut at_once, &own);
        if container["restartPolicy"] == "Always" {
            add(&mut total, &own);
            sidecars = at_once.clone();
        }
        maximum(&mut initial, &at_once);
    }
    maximum(&mut total, &initial);
    for (name, amount) in read(&spec["resources"][which]) {
        total.insert(name, amount);
    }
    total
}

fn with_overhead(mut total: Resources, spec: &Value, which: &str) -> Resources {
    for (name, amount) in read(&spec["overhead"]) {
        // Overhead does not create a limit where there is none.
        if which == "requests" || total.contains_key(&name) {
            let sum = total.get(&name).map_or_else(|| amount.clone(), |known| known.add(&amount));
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
        let pod = |wanted: &str, has: &str, conditions: Value| {
            json!({
                "spec": {"containers": [{"name": "c", "resources": cpu(wanted)}], "overhead": {"cpu": "1m"}},
                "status": {"conditions": conditions, "containerStatuses": [{"name": "c", "resources": cpu(has)}]},
            })
        };
        let taken = |pod: &Value| taken_by_pod(pod, "requests")["cpu"].to_string();
        assert_eq!(taken(&pod("200m", "100m", json!([]))), "201m");
        assert_eq!(taken(&pod("100m", "200m", json!([]))), "201m");
        let refused = json!([{"type": "PodResizePending", "status": "True", "reason": "Infeasible"}]);
        assert_eq!(taken(&pod("200m", "100m", refused)), "101m");
        assert!(taken_by_pod(&pod("200m", "100m", json!([])), "limits").is_empty());
    }
}
