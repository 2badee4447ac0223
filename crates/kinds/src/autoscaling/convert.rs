//! Converts autoscalers between v1 and v2. v1 has only CPU utilization, and carries the rest in annotations.

use serde_json::{Map, Value, json};

use crate::json;

const CONDITIONS: &str = "autoscaling.alpha.kubernetes.io/conditions";
pub(super) const METRICS_ANNOTATION: &str = "autoscaling.alpha.kubernetes.io/metrics";
const CURRENT_METRICS: &str = "autoscaling.alpha.kubernetes.io/current-metrics";
const BEHAVIOR: &str = "autoscaling.alpha.kubernetes.io/behavior";
pub(super) const DEFAULT_CPU_PERCENT: i64 = 80;

/// Converts v1 to v2.
pub(super) fn upgrade(mut obj: Value) -> Value {
    obj["apiVersion"] = "autoscaling/v2".into();
    let mut annotations = take_annotations(&mut obj);
    let mut take_json =
        |key: &str| annotations.remove(key).and_then(|text| serde_json::from_str::<Value>(text.as_str()?).ok());
    let list = |value: Option<Value>| value.and_then(|v| v.as_array().cloned());

    let percent = remove(&mut obj["spec"], "targetCPUUtilizationPercentage");
    let mut metrics: Vec<Value> = list(take_json(METRICS_ANNOTATION))
        .unwrap_or_default()
        .iter()
        .map(|m| metric(m, false, Direction::ToV2))
        .collect();
    metrics.extend(percent.map(cpu_metric));
    if metrics.is_empty() {
        metrics.push(cpu_metric(DEFAULT_CPU_PERCENT.into()));
    }
    obj["spec"]["metrics"] = metrics.into();
    if let Some(behavior) = take_json(BEHAVIOR) {
        obj["spec"]["behavior"] = map_keys(&behavior, lower_first);
    }
    if let Some(percent) = remove(&mut obj["status"], "currentCPUUtilizationPercentage") {
        obj["status"]["currentMetrics"] =
            json!([{"type": "Resource", "resource": {"name": "cpu", "current": {"averageUtilization": percent}}}]);
    }
    if let Some(current) = list(take_json(CURRENT_METRICS)) {
        obj["status"]["currentMetrics"] = current.iter().map(|m| metric(m, true, Direction::ToV2)).collect();
    }
    if let Some(conditions) = list(take_json(CONDITIONS)) {
        obj["status"]["conditions"] = conditions.into();
    }
    if let Some(status) = obj["status"].as_object_mut() {
        // v2 always encodes these fields, even when they are unset.
        status.entry("currentMetrics").or_insert(Value::Null);
        status.entry("desiredReplicas").or_insert(0.into());
    }
    obj
}

/// Converts v2 to v1.
pub(super) fn downgrade(mut obj: Value) -> Value {
    obj["apiVersion"] = "autoscaling/v1".into();
    take_annotations(&mut obj);
    let mut annotations: Vec<(&str, String)> = Vec::new();
    let list = |value: Option<Value>| value.and_then(|v| v.as_array().cloned()).unwrap_or_default();

    let metrics = list(remove(&mut obj["spec"], "metrics"));
    let is_cpu = |m: &Value| {
        m["type"] == "Resource"
            && m["resource"]["name"] == "cpu"
            && !m["resource"]["target"]["averageUtilization"].is_null()
    };
    if let Some(cpu) = metrics.iter().find(|m| is_cpu(m)) {
        obj["spec"]["targetCPUUtilizationPercentage"] = cpu["resource"]["target"]["averageUtilization"].clone();
    }
    let others: Vec<Value> = metrics.iter().filter(|m| !is_cpu(m)).map(|m| metric(m, false, Direction::ToV1)).collect();
    if !others.is_empty() {
        annotations.push((METRICS_ANNOTATION, Value::from(others).to_string()));
    }
    if let Some(behavior) = remove(&mut obj["spec"], "behavior").filter(|b| !b.is_null()) {
        annotations.push((BEHAVIOR, go_behavior(&behavior).to_string()));
    }
    let current = list(remove(&mut obj["status"], "currentMetrics"));
    for cpu in current.iter().filter(|m| m["type"] == "Resource" && m["resource"]["name"] == "cpu") {
        let percent = &cpu["resource"]["current"]["averageUtilization"];
        if !percent.is_null() {
            obj["status"]["currentCPUUtilizationPercentage"] = percent.clone();
        }
    }
    if !current.is_empty() {
        let current: Vec<Value> = current.iter().map(|m| metric(m, true, Direction::ToV1)).collect();
        annotations.push((CURRENT_METRICS, Value::from(current).to_string()));
    }
    let conditions = list(remove(&mut obj["status"], "conditions"));
    if !conditions.is_empty() {
        annotations.push((CONDITIONS, Value::from(conditions).to_string()));
    }
    if let Some(status) = obj["status"].as_object_mut() {
        status.entry("currentReplicas").or_insert(0.into());
        status.entry("desiredReplicas").or_insert(0.into());
    }
    for (key, text) in annotations {
        obj["metadata"]["annotations"][key] = text.into();
    }
    obj
}

fn remove(value: &mut Value, key: &str) -> Option<Value> {
    value.as_object_mut()?.remove(key)
}

fn cpu_metric(percent: Value) -> Value {
    json!({"type": "Resource", "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": percent}}})
}

/// Removes and returns the conversion annotations.
fn take_annotations(obj: &mut Value) -> Map<String, Value> {
    let mut removed = Map::new();
    let Some(metadata) = obj["metadata"].as_object_mut() else { return removed };
    if let Some(annotations) = metadata.get_mut("annotations").and_then(Value::as_object_mut) {
        for key in [CONDITIONS, METRICS_ANNOTATION, CURRENT_METRICS, BEHAVIOR] {
            if let Some(value) = annotations.remove(key) {
                removed.insert(key.to_owned(), value);
            }
        }
        if annotations.is_empty() {
            metadata.remove("annotations");
        }
    }
    removed
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Direction {
    ToV2,
    ToV1,
}

/// Converts one metric spec or metric status to the other version.
fn metric(metric: &Value, is_status: bool, direction: Direction) -> Value {
    let mut out = json!({"type": metric["type"]});
    for source in ["object", "pods", "resource", "containerResource", "external"] {
        if let Some(old) = metric.get(source).filter(|v| !v.is_null()) {
            out[source] = match direction {
                Direction::ToV2 => source_to_v2(source, old, is_status),
                Direction::ToV1 => source_to_v1(source, old, is_status),
            };
        }
    }
    out
}

/// The v1 and v2 names of a source's amounts: the value, the average value and the average utilization.
fn amount_fields(source: &str, is_status: bool) -> [(&'static str, &'static str); 3] {
    match (source, is_status) {
        ("object", false) => [("targetValue", "value"), ("averageValue", "averageValue"), ("", "")],
        ("object", true) => [("currentValue", "value"), ("averageValue", "averageValue"), ("", "")],
        (_, false) => [
            ("targetValue", "value"),
            ("targetAverageValue", "averageValue"),
            ("targetAverageUtilization", "averageUtilization"),
        ],
        (_, true) => [
            ("currentValue", "value"),
            ("currentAverageValue", "averageValue"),
            ("currentAverageUtilization", "averageUtilization"),
        ],
    }
}

/// The fields common to both versions, with their paths in v2.
fn identity_fields(source: &str) -> &'static [(&'static str, &'static [&'static str])] {
    match source {
        "object" => &[
            ("target", &["describedObject"]),
            ("metricName", &["metric", "name"]),
            ("selector", &["metric", "selector"]),
        ],
        "pods" => &[("metricName", &["metric", "name"]), ("selector", &["metric", "selector"])],
        "external" => &[("metricName", &["metric", "name"]), ("metricSelector", &["metric", "selector"])],
        "containerResource" => &[("name", &["name"]), ("container", &["container"])],
        _ => &[("name", &["name"])],
    }
}

fn source_to_v2(source: &str, old: &Value, is_status: bool) -> Value {
    let mut out = json!({});
    for (flat, nested) in identity_fields(source) {
        if let Some(value) = old.get(flat) {
            let (last, parents) = nested.split_last().unwrap_or((&"", &[]));
            let parent = parents.iter().fold(&mut out, |at, key| &mut at[*key]);
            parent[*last] = value.clone();
        }
    }
    let mut target = json!({});
    for (flat, key) in amount_fields(source, is_status) {
        let Some(value) = old.get(flat).filter(|v| !v.is_null()) else { continue };
        let is_unused = source == "object" && key == "value" && !is_status && !old["averageValue"].is_null();
        if !(is_unused && value == "0") {
            target[key] = value.clone();
        }
    }
    if is_status {
        out["current"] = target;
        return out;
    }
    target["type"] = match source {
        "object" if target["averageValue"].is_null() => "Value",
        "external" if !target["value"].is_null() => "Value",
        "resource" | "containerResource" if !target["averageUtilization"].is_null() => "Utilization",
        _ => "AverageValue",
    }
    .into();
    if let Some(target) = target.as_object_mut() {
        target.retain(|_, v| !v.is_null());
    }
    out["target"] = target;
    out
}

fn source_to_v1(source: &str, old: &Value, is_status: bool) -> Value {
    let mut out = json!({});
    for (flat, nested) in identity_fields(source) {
        let value = json::at(old, &nested.join("."));
        if !value.is_null() {
            out[*flat] = value.clone();
        }
    }
    let target = &old[if is_status { "current" } else { "target" }];
    for (flat, key) in amount_fields(source, is_status) {
        if let Some(value) = target.get(key).filter(|v| !v.is_null()) {
            out[flat] = value.clone();
        }
    }
    // These cannot be absent in version 1.
    let required: &[&str] = match (source, is_status) {
        ("object", false) => &["targetValue"],
        ("object" | "external", true) => &["currentValue"],
        ("pods", false) => &["targetAverageValue"],
        ("pods" | "resource" | "containerResource", true) => &["currentAverageValue"],
        _ => &[],
    };
    for key in required {
        if out.get(key).is_none() {
            out[*key] = "0".into();
        }
    }
    out
}

/// The behavior as Kubernetes' internal type encodes it: with Go field names and no field omitted.
fn go_behavior(behavior: &Value) -> Value {
    let rules = |rules: &Value| {
        if rules.is_null() {
            return Value::Null;
        }
        json!({
            "StabilizationWindowSeconds": rules["stabilizationWindowSeconds"],
            "SelectPolicy": rules["selectPolicy"],
            "Policies": map_keys(&rules["policies"], upper_first),
            "Tolerance": rules["tolerance"],
        })
    };
    json!({"ScaleUp": rules(&behavior["scaleUp"]), "ScaleDown": rules(&behavior["scaleDown"])})
}

/// A value with its keys rewritten and its nulls dropped.
fn map_keys(value: &Value, case: fn(&str) -> String) -> Value {
    match value {
        Value::Object(map) => map
            .iter()
            .filter(|(_, v)| !v.is_null())
            .map(|(k, v)| (case(k), map_keys(v, case)))
            .collect::<Map<String, Value>>()
            .into(),
        Value::Array(list) => list.iter().map(|v| map_keys(v, case)).collect(),
        other => other.clone(),
    }
}

fn lower_first(key: &str) -> String {
    map_first_char(key, |c| c.to_ascii_lowercase())
}

fn upper_first(key: &str) -> String {
    map_first_char(key, |c| c.to_ascii_uppercase())
}

fn map_first_char(key: &str, case: fn(&char) -> char) -> String {
    let mut chars = key.chars();
    chars.next().map(|c| case(&c)).into_iter().chain(chars).collect()
}
