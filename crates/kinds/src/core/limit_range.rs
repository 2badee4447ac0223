//! LimitRange (v1).

use std::collections::HashSet;

use crate::check::JsonField;
use crate::core::pod_spec;
use crate::definition::Definition;
use crate::hooks::{Context, Hooks};
use serde_json::Value;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::meta;
use trireme_machinery::names;
use trireme_machinery::quantity::Quantity;

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("", "v1", "LimitRange", "limitranges").short_names(&["limits"]).create_on_update().hooks(LimitRange)
}

#[derive(Debug)]
struct LimitRange;

impl Hooks for LimitRange {
    fn prepare_create(&self, range: &mut Value, _: &Context<'_>) {
        if meta::name(range).is_empty() {
            range["metadata"]["name"] = range["metadata"]["uid"].clone();
        }
    }

    fn validate(&self, obj: &Value, _: &Context<'_>) -> ErrorList {
        let mut errors = ErrorList::new();
        validate(obj, &mut errors);
        errors
    }
}

fn validate(range: &Value, errors: &mut ErrorList) {
    let mut seen = HashSet::new();
    for limit in JsonField::field(range, "spec").list("limits") {
        let ty = limit.str("type");
        limit.validate_name("type", names::is_qualified_name, errors);
        if names::is_qualified_name(ty).is_empty()
            && !ty.contains('/')
            && !matches!(ty, "Pod" | "Container" | "PersistentVolumeClaim")
        {
            limit.invalid("type", "must be a standard limit type or fully qualified", errors);
        }
        if seen.contains(&ty) {
            errors.push(field::duplicate(&limit.path.child("type"), ty));
        }
        seen.insert(ty);
        for key in ["max", "min", "default", "defaultRequest", "maxLimitRequestRatio"] {
            if ty == "Pod" && key.starts_with("default") {
                limit.forbidden(key, "may not be specified when `type` is 'Pod'", errors);
                continue;
            }
            for (resource, amount) in limit.entries(key) {
                pod_spec::validate_limit_resource_name(ty, resource, &amount.path, errors);
            }
        }
        if ty == "PersistentVolumeClaim" && !limit.get("min").has("storage") && !limit.get("max").has("storage") {
            let detail = "either minimum or maximum storage value is required, but neither was provided";
            errors.push(field::required(&limit.path.child("limits"), detail));
        }
        validate_order(&limit, errors);
        validate_ratios(&limit, errors);
    }
}

/// The amount of a resource under `min`, `max` and so on. Pods have no defaults.
fn amount(limit: &JsonField<'_>, key: &str, resource: &str) -> Option<Quantity> {
    limit.get(key).get(resource).quantity().filter(|_| limit.str("type") != "Pod" || !key.starts_with("default"))
}

/// The minimum must not exceed the maximum, and the defaults must lie between them.
fn validate_order(limit: &JsonField<'_>, errors: &mut ErrorList) {
    const REQUEST: &str = "defaultRequest";
    // The lower and higher amounts with their names, the field to report, and the value to show.
    for ((low, low_name), (high, high_name), error_key, value_key) in [
        (("min", "min"), ("max", "max"), "min", "min"),
        (("min", "min"), (REQUEST, "default request"), REQUEST, REQUEST),
        ((REQUEST, "default request"), ("max", "max"), REQUEST, REQUEST),
        ((REQUEST, "default request"), ("default", "default limit"), REQUEST, REQUEST),
        (("min", "min"), ("default", "default"), "default", "min"),
        (("default", "default"), ("max", "max"), "default", "max"),
    ] {
        for (resource, node) in limit.entries(error_key) {
            if let [Some(lower), Some(upper)] = [low, high].map(|key| amount(limit, key, resource))
                && lower > upper
            {
                let detail = format!("{low_name} value {lower} is greater than {high_name} value {upper}");
                errors.push(field::invalid(&node.path, &limit.value[value_key][resource], detail));
            }
        }
    }
}

/// Validates the maximum limit-to-request ratios.
fn validate_ratios(limit: &JsonField<'_>, errors: &mut ErrorList) {
    for (resource, node) in limit.entries("maxLimitRequestRatio") {
        let Some(ratio) = node.quantity() else { continue };
        if ratio.as_f64() < 1.0 {
            errors.push(field::invalid(&node.path, node.value, format!("ratio {ratio} is less than 1")));
        }
        let [Some(min), Some(max)] = ["min", "max"].map(|key| amount(limit, key, resource)) else { continue };
        // In thousandths, so that 300m over 100m is exactly 3.
        let milli = |quantity: &Quantity| (quantity.as_f64() * 1000.0).round();
        let max_ratio = milli(&max) / milli(&min);
        if milli(&ratio) / 1000.0 > max_ratio {
            let detail = format!("ratio {ratio} is greater than max/min = {max_ratio:.6}");
            errors.push(field::invalid(&node.path, node.value, detail));
        }
    }
    for (resource, node) in limit.entries("defaultRequest") {
        if let (Some(default), Some(request)) = (amount(limit, "default", resource), node.quantity())
            && default != request
            && !pod_spec::may_overcommit(resource)
        {
            let detail = format!("default value {default} must equal to defaultRequest value {request} in {resource}");
            errors.push(field::invalid(&node.path, node.value, detail));
        }
    }
}
