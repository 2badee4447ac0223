//! HorizontalPodAutoscaler (v2 of autoscaling).

use crate::check::{JsonField, NOT_NEGATIVE};
use crate::core::pod_spec;
use serde_json::Value;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::names;

use crate::definition::Definition;
use crate::hooks::{Context, Hooks};
use crate::strategy::Strategy;
use crate::table::{AGE, NAME, TableColumn, column, field};
use crate::{cells, json};

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("autoscaling", "v2", "HorizontalPodAutoscaler", "horizontalpodautoscalers")
        .short_names(&["hpa"])
        .category("all")
        .tracks_generation()
        .status(Strategy::with_validation(validate_status))
        .hooks(HorizontalPodAutoscaler)
}

#[derive(Debug)]
pub(super) struct HorizontalPodAutoscaler;

impl Hooks for HorizontalPodAutoscaler {
    fn table(&self) -> &'static [TableColumn] {
        TABLE
    }

    fn validate(&self, obj: &Value, _: &Context<'_>) -> ErrorList {
        let mut errors = ErrorList::new();
        validate(obj, Target::New, &mut errors);
        errors
    }

    fn validate_update(&self, new: &Value, old: &Value, _: &Context<'_>) -> ErrorList {
        let mut errors = ErrorList::new();
        let target = |obj: &Value| {
            let target = json::at(obj, "spec.scaleTargetRef");
            (target["apiVersion"].clone(), target["kind"].clone())
        };
        let is_unchanged = target(new) == target(old);
        validate(new, if is_unchanged { Target::Unchanged } else { Target::New }, &mut errors);
        errors
    }
}

/// The columns of `kubectl get`.
static TABLE: &[TableColumn] = &[
    NAME,
    column("Reference", "string", field("autoscaling.v2.HorizontalPodAutoscalerSpec", "scaleTargetRef"), |o, _| {
        format!("{}/{}", json::str(o, "spec.scaleTargetRef.kind"), json::str(o, "spec.scaleTargetRef.name")).into()
    }),
    column("Targets", "string", field("autoscaling.v2.HorizontalPodAutoscalerSpec", "metrics"), |o, _| {
        targets(o).into()
    }),
    column("MinPods", "string", field("autoscaling.v2.HorizontalPodAutoscalerSpec", "minReplicas"), |o, _| min_pods(o)),
    column("MaxPods", "string", field("autoscaling.v2.HorizontalPodAutoscalerSpec", "maxReplicas"), |o, _| {
        cells::number(o, "spec.maxReplicas")
    }),
    column("Replicas", "string", field("autoscaling.v2.HorizontalPodAutoscalerStatus", "currentReplicas"), |o, _| {
        cells::number(o, "status.currentReplicas")
    }),
    AGE,
];

/// The MinPods cell: `spec.minReplicas`, or `<unset>`.
pub(crate) fn min_pods(autoscaler: &Value) -> Value {
    json::at(autoscaler, "spec.minReplicas").as_i64().map_or_else(|| "<unset>".to_owned(), |n| n.to_string()).into()
}

/// The current and target values of each metric.
pub(crate) fn targets(autoscaler: &Value) -> String {
    let statuses = json::list(autoscaler, "status.currentMetrics");
    let targets: Vec<String> = json::list(autoscaler, "spec.metrics")
        .iter()
        .enumerate()
        .map(|(i, spec)| format_target(spec, statuses.get(i).unwrap_or(&Value::Null)))
        .collect();
    match targets.len() {
        0 => "<none>".to_owned(),
        n if n > 2 => format!("{} + {} more...", targets[..2].join(", "), n - 2),
        _ => targets.join(", "),
    }
}

fn format_target(spec: &Value, status: &Value) -> String {
    let (source, is_resource) = match json::str(spec, "type") {
        "External" => ("external", false),
        "Pods" => ("pods", false),
        "Object" => ("object", false),
        "Resource" => ("resource", true),
        "ContainerResource" => ("containerResource", true),
        _ => return "<unknown type>".to_owned(),
    };
    let (spec, current) = (&spec[source], &status[source]["current"]);
    let amount = |value: &Value| if value.is_null() { "<unknown>".to_owned() } else { cells::quantity(value) };
    let percent =
        |value: &Value, fallback: &str| value.as_i64().map_or_else(|| fallback.to_owned(), |n| format!("{n}%"));
    let desired = &spec["target"];
    let by_average = !desired["averageValue"].is_null();
    if is_resource {
        let name = json::str(spec, "name");
        if by_average {
            return format!("{name}: {}/{}", amount(&current["averageValue"]), amount(&desired["averageValue"]));
        }
        let target = percent(&desired["averageUtilization"], "<auto>");
        return format!("{name}: {}/{target}", percent(&current["averageUtilization"], "<unknown>"));
    }
    match (by_average, source) {
        (true, "pods") => format!("{}/{}", amount(&current["averageValue"]), amount(&desired["averageValue"])),
        (true, _) => format!("{}/{} (avg)", amount(&current["averageValue"]), amount(&desired["averageValue"])),
        (false, _) => format!("{}/{}", amount(&current["value"]), amount(&desired["value"])),
    }
}

/// Whether an autoscaler's scale target is validated.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Target {
    /// The target is new, so it is validated.
    New,
    /// The target is unchanged.
    Unchanged,
}

fn validate(obj: &Value, target: Target, errors: &mut ErrorList) {
    let spec = JsonField::field(obj, "spec");
    spec.validate_nonnegative("minReplicas", errors);
    let max = spec.int("maxReplicas");
    if max == 0 {
        errors.push(field::required(&spec.path.child("maxReplicas"), ""));
    } else if max < 0 {
        errors.push(field::invalid(&spec.path.child("maxReplicas"), &max, "must be greater than or equal to 1"));
    }
    if spec.opt_int("minReplicas").is_some_and(|min| max < min) {
        let detail = "must be greater than or equal to `minReplicas`";
        errors.push(field::invalid(&spec.path.child("maxReplicas"), &max, detail));
    }
    let target_ref = spec.get("scaleTargetRef");
    reference(&target_ref, target == Target::New, target_ref.str("kind") == "ReplicationController", errors);
    let metrics = spec.list("metrics");
    metrics.iter().for_each(|m| metric(m, target == Target::New, errors));
    let can_scale_to_zero = metrics.iter().any(|m| matches!(m.str("type"), "Object" | "External"));
    if spec.opt_int("minReplicas") == Some(0) && !can_scale_to_zero {
        let detail = "must specify at least one Object or External metric to support scaling to zero replicas";
        errors.push(field::forbidden(&spec.path.child("metrics"), detail));
    }
    for direction in ["scaleUp", "scaleDown"] {
        if let Some(rules) = spec.get("behavior").get_opt(direction) {
            validate_scaling_rules(&rules, errors);
        }
    }
}

fn reference(reference: &JsonField<'_>, check_version: bool, allow_empty_group: bool, errors: &mut ErrorList) {
    reference.required_name("kind", names::is_path_segment, errors);
    reference.required_name("name", names::is_path_segment, errors);
    let version = reference.str("apiVersion");
    if !check_version {
        return;
    }
    if version.matches('/').count() > 1 {
        let detail = format!("unexpected GroupVersion string: {version}");
        errors.push(field::invalid(&reference.path.child("apiVersion"), version, detail));
    } else if !allow_empty_group && version.split_once('/').is_none_or(|(group, _)| group.is_empty()) {
        let detail = "apiVersion must specify API group";
        errors.push(field::invalid(&reference.path.child("apiVersion"), version, detail));
    }
}

const SOURCES: &[(&str, &str)] = &[
    ("Object", "object"),
    ("External", "external"),
    ("Pods", "pods"),
    ("Resource", "resource"),
    ("ContainerResource", "containerResource"),
];

fn metric(metric: &JsonField<'_>, check_version: bool, errors: &mut ErrorList) {
    metric.required_with_detail("type", "must specify a metric source type", errors);
    metric.one_of_even_if_empty("type", &["ContainerResource", "External", "Object", "Pods", "Resource"], errors);
    let present: Vec<&str> = SOURCES.iter().map(|(_, key)| *key).filter(|key| metric.has(key)).collect();
    if let Some(key) = present.first() {
        source(key, &metric.get(key), check_version, errors);
    }
    let expected = SOURCES.iter().find(|(ty, _)| *ty == metric.str("type")).map(|(_, key)| *key);
    if let Some(key) = expected.filter(|key| !metric.has(key)) {
        let detail = "must populate information for the given metric source";
        errors.push(field::required(&metric.path.child(key), detail));
    }
    if present.len() != 1 {
        for key in present.into_iter().filter(|key| Some(*key) != expected) {
            errors.push(field::forbidden(&metric.path.child(key), "must populate the given metric source only"));
        }
    }
}

fn source(key: &str, source: &JsonField<'_>, check_version: bool, errors: &mut ErrorList) {
    let target = source.get("target");
    let validate_metric = |errors: &mut ErrorList| {
        let metric = source.get("metric");
        if metric.required_with_detail("name", "must specify a metric name", errors) {
            metric.validate_name("name", names::is_path_segment, errors);
        }
        validate_metric_target(&target, errors);
    };
    let require = |field: &str, detail: &str, errors: &mut ErrorList| {
        errors.push(field::required(&target.path.child(field), detail));
    };
    let (has_value, has_average) = (target.has("value"), target.has("averageValue"));
    match key {
        "object" => {
            reference(&source.get("describedObject"), check_version, true, errors);
            validate_metric(errors);
            if !has_value && !has_average {
                require("averageValue", "must set either a target value or averageValue", errors);
            }
        }
        "external" => {
            validate_metric(errors);
            if !has_value && !has_average {
                require("averageValue", "must set either a target value for metric or a per-pod target", errors);
            }
            if has_value && has_average {
                let detail = "may not set both a target value for metric and a per-pod target";
                target.forbidden("value", detail, errors);
            }
        }
        "pods" => {
            validate_metric(errors);
            if !has_average {
                require("averageValue", "must specify a positive target averageValue", errors);
            }
        }
        _ => {
            let has_name = source.required_with_detail("name", "must specify a resource name", errors);
            if key == "containerResource" {
                if has_name {
                    let at = source.path.child("name");
                    pod_spec::validate_container_resource_name(source.str("name"), &at, errors);
                }
                if source.required_with_detail("container", "must specify a container", errors) {
                    source.validate_name("container", names::is_dns1123_label, errors);
                }
            }
            validate_metric_target(&target, errors);
            let has_utilization = target.has("averageUtilization");
            if !has_utilization && !has_average {
                let detail = "must set either a target raw value or a target utilization";
                require("averageUtilization", detail, errors);
            }
            if has_utilization && has_average {
                let detail = "may not set both a target raw value and a target utilization";
                target.forbidden("averageValue", detail, errors);
            }
        }
    }
}

fn validate_metric_target(target: &JsonField<'_>, errors: &mut ErrorList) {
    target.required_with_detail("type", "must specify a metric target type", errors);
    let ty = target.str("type");
    if !matches!(ty, "Utilization" | "Value" | "AverageValue") {
        let detail = "must be either Utilization, Value, or AverageValue";
        errors.push(field::invalid(&target.path.child("type"), ty, detail));
    }
    for key in ["value", "averageValue"] {
        if target.get(key).quantity().is_some_and(|q| q.is_zero() || q.is_negative()) {
            target.invalid(key, "must be positive", errors);
        }
    }
    if target.opt_int("averageUtilization").is_some_and(|n| n < 1) {
        target.invalid("averageUtilization", "must be greater than 0", errors);
    }
}

const MAX_WINDOW_SECONDS: i64 = 3600;
const MAX_PERIOD_SECONDS: i64 = 1800;

fn validate_scaling_rules(rules: &JsonField<'_>, errors: &mut ErrorList) {
    let window = rules.int("stabilizationWindowSeconds");
    if window < 0 {
        rules.invalid("stabilizationWindowSeconds", "must be greater than or equal to zero", errors);
    }
    if window > MAX_WINDOW_SECONDS {
        let detail = format!("must be less than or equal to {MAX_WINDOW_SECONDS}");
        rules.invalid("stabilizationWindowSeconds", detail, errors);
    }
    rules.one_of("selectPolicy", &["Disabled", "Max", "Min"], errors);
    rules.required_with_detail("policies", "must specify at least one Policy", errors);
    for policy in rules.list("policies") {
        policy.one_of_even_if_empty("type", &["Percent", "Pods"], errors);
        for key in ["value", "periodSeconds"] {
            if policy.int(key) <= 0 {
                errors.push(field::invalid(&policy.path.child(key), &policy.int(key), "must be greater than zero"));
            }
        }
        if policy.int("periodSeconds") > MAX_PERIOD_SECONDS {
            policy.invalid("periodSeconds", format!("must be less than or equal to {MAX_PERIOD_SECONDS}"), errors);
        }
    }
    if rules.get("tolerance").quantity().is_some_and(|q| q.is_negative()) {
        rules.invalid("tolerance", NOT_NEGATIVE, errors);
    }
}

/// The counts have the same names in both versions.
pub(super) fn validate_status(new: &Value, _: &Value, errors: &mut ErrorList) {
    let status = JsonField::field(new, "status");
    status.validate_nonnegative("currentReplicas", errors);
    status.validate_nonnegative("desiredReplicas", errors);
}
