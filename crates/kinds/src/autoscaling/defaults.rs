//! Defaults of autoscalers.

use serde_json::{Value, json};
use trireme_machinery::schema::DefaultFn;

use super::convert::{DEFAULT_CPU_PERCENT, METRICS_ANNOTATION};
use crate::defaults::{Object, ensure_object, fill_from, object_mut, set_if_absent, set_if_empty};

/// The defaulting functions, by type name.
pub(crate) const DEFAULTS: &[(&str, DefaultFn)] = &[
    ("autoscaling.v1.HorizontalPodAutoscaler", autoscaler_v1),
    ("autoscaling.v2.HorizontalPodAutoscaler", autoscaler),
];

fn default_min_replicas(autoscaler: &mut Object) {
    if let Some(spec) = ensure_object(autoscaler, "spec") {
        set_if_absent(spec, "minReplicas", 1);
    }
}

fn autoscaler_v1(autoscaler: &mut Object) {
    default_min_replicas(autoscaler);
    let metadata = autoscaler.get("metadata").cloned().unwrap_or_default();
    if let Some(spec) = object_mut(autoscaler, "spec").filter(|_| metadata["annotations"][METRICS_ANNOTATION].is_null())
    {
        set_if_absent(spec, "targetCPUUtilizationPercentage", DEFAULT_CPU_PERCENT);
    }
}

fn autoscaler(autoscaler: &mut Object) {
    default_min_replicas(autoscaler);
    let Some(spec) = object_mut(autoscaler, "spec") else { return };
    set_if_empty(
        spec,
        "metrics",
        json!([{"type": "Resource", "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 80}}}]),
    );
    let Some(behavior) = object_mut(spec, "behavior") else { return };
    let percent = json!({"type": "Percent", "value": 100, "periodSeconds": 15});
    let pods = json!({"type": "Pods", "value": 4, "periodSeconds": 15});
    default_scaling_rules(
        behavior,
        "scaleUp",
        json!({"stabilizationWindowSeconds": 0, "selectPolicy": "Max", "policies": [pods, percent]}),
    );
    default_scaling_rules(behavior, "scaleDown", json!({"selectPolicy": "Max", "policies": [percent]}));
}

fn default_scaling_rules(behavior: &mut Object, direction: &str, defaults: Value) {
    if let (Some(rules), Value::Object(defaults)) = (ensure_object(behavior, direction), defaults) {
        fill_from(rules, &defaults);
    }
}
