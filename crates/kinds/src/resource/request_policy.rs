//! Validates the request policy of a shared device's capacity (upstream's `validateRequestPolicy`).

use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::quantity::Quantity;

use super::common::{check_max_items, check_unique};
use crate::check::{JsonField, POSITIVE};

const MAX_VALUES: usize = 10;

/// Validates a capacity's request policy, if it has one.
pub(super) fn validate(capacity: &JsonField<'_>, errors: &mut ErrorList) {
    let policy = capacity.get("requestPolicy");
    let total = capacity.get("value").quantity().unwrap_or_else(Quantity::zero);
    match (!policy.is_empty("validValues"), policy.get_opt("validRange"), policy.get("default").quantity()) {
        (false, None, _) => {}
        (true, Some(_), _) => {
            let detail = r#"exactly one policy can be specified, cannot specify "validValues" and "validRange" at the same time"#;
            errors.push(field::forbidden(&policy.path, detail));
        }
        (true, None, None) => {
            _ = policy.required_with_detail("default", "required when validValues is defined", errors)
        }
        (false, Some(_), None) => {
            _ = policy.required_with_detail("default", "required when validRange is defined", errors)
        }
        (true, None, Some(default)) => validate_values(&policy, &default, &total, errors),
        (false, Some(valid_range), Some(default)) => validate_range(&valid_range, &default, &total, errors),
    }
}

fn validate_values(policy: &JsonField<'_>, default: &Quantity, capacity: &Quantity, errors: &mut ErrorList) {
    if !check_max_items(policy, "validValues", MAX_VALUES, errors) {
        return;
    }
    let (values, mut previous) = (policy.list("validValues"), None);
    for value in &values {
        let amount = value.quantity();
        if amount < previous {
            errors.push(field::invalid(&value.path, value.value, "values must be sorted in ascending order"));
        }
        if amount.as_ref() > Some(capacity) {
            errors.push(field::invalid(
                &value.path,
                value.value,
                format!("option is larger than capacity value: {capacity}"),
            ));
        }
        previous = amount;
    }
    check_unique(&values, |value| value.quantity().map_or(0, |amount| amount.value()).to_string(), errors);
    if !values.iter().any(|value| value.quantity().as_ref() == Some(default)) {
        let detail = "default value is not valid according to the requestPolicy";
        errors.push(field::invalid(&policy.path.child("validValues"), &default.to_string(), detail));
    }
}

fn validate_range(range: &JsonField<'_>, default: &Quantity, capacity: &Quantity, errors: &mut ErrorList) {
    let [Some(min), max, step] = &["min", "max", "step"].map(|key| range.get(key).quantity()) else {
        return errors.push(field::required(&range.path.child("min"), "required when validRange is defined"));
    };
    let mut invalid_if = |condition: bool, key: &str, value: &Quantity, detail: String| {
        if condition {
            errors.push(field::invalid(&range.path.child(key), &value.to_string(), detail));
        }
    };
    invalid_if(min > capacity, "min", min, format!("min is larger than capacity value: {capacity}"));
    invalid_if(default < min, "default", default, format!("default is less than min: {min}"));
    if let Some(max) = max {
        invalid_if(min > max, "max", min, format!("min is larger than max: {max}"));
        invalid_if(max > capacity, "max", max, format!("max is larger than capacity value: {capacity}"));
        invalid_if(default > max, "default", default, format!("default is more than max: {max}"));
    }
    let Some(step) = step else { return };
    if step.value() <= 0 {
        return invalid_if(true, "step", step, POSITIVE.to_owned());
    }
    let first_step = min.add(step);
    invalid_if(
        first_step > *capacity,
        "step",
        step,
        format!("one step {first_step} is larger than capacity value: {capacity}"),
    );
    for amount in [default].into_iter().chain(max) {
        let is_off_step = amount.value().saturating_sub(min.value()) % step.value() != 0;
        invalid_if(
            is_off_step,
            "step",
            amount,
            format!("value is not a multiple of a given step ({step}) from ({min})"),
        );
    }
}
