//! Validates the request policy of a shared device's capacity (upstream's `validateRequestPolicy`).

use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::quantity::Quantity;

use super::common::{at_most, once};
use crate::check::{Node, POSITIVE};

const MAX_VALUES: usize = 10;

/// Validates a capacity's request policy, if it has one.
pub(super) fn validate(capacity: &Node<'_>, errors: &mut ErrorList) {
    let policy = capacity.get("requestPolicy");
    let all = capacity.get("value").quantity().unwrap_or_else(Quantity::zero);
    match (!policy.is_empty("validValues"), policy.given("validRange"), policy.get("default").quantity()) {
        (false, None, _) => {}
        (true, Some(_), _) => {
            let why = r#"exactly one policy can be specified, cannot specify "validValues" and "validRange" at the same time"#;
            errors.push(field::forbidden(&policy.path, why));
        }
        (true, None, None) => _ = policy.required_as("default", "required when validValues is defined", errors),
        (false, Some(_), None) => _ = policy.required_as("default", "required when validRange is defined", errors),
        (true, None, Some(default)) => values(&policy, &default, &all, errors),
        (false, Some(valid), Some(default)) => range(&valid, &default, &all, errors),
    }
}

fn values(policy: &Node<'_>, default: &Quantity, all: &Quantity, errors: &mut ErrorList) {
    if !at_most(policy, "validValues", MAX_VALUES, errors) {
        return;
    }
    let (values, mut previous) = (policy.list("validValues"), None);
    for value in &values {
        let amount = value.quantity();
        if amount < previous {
            errors.push(field::invalid(&value.path, value.value, "values must be sorted in ascending order"));
        }
        if amount.as_ref() > Some(all) {
            errors.push(field::invalid(
                &value.path,
                value.value,
                format!("option is larger than capacity value: {all}"),
            ));
        }
        previous = amount;
    }
    once(&values, |value| value.quantity().map_or(0, |amount| amount.value()).to_string(), errors);
    if !values.iter().any(|value| value.quantity().as_ref() == Some(default)) {
        let why = "default value is not valid according to the requestPolicy";
        errors.push(field::invalid(&policy.path.child("validValues"), &default.to_string(), why));
    }
}

fn range(range: &Node<'_>, default: &Quantity, all: &Quantity, errors: &mut ErrorList) {
    let [Some(min), max, step] = &["min", "max", "step"].map(|key| range.get(key).quantity()) else {
        return errors.push(field::required(&range.path.child("min"), "required when validRange is defined"));
    };
    let mut refuse_if = |is_wrong: bool, key: &str, shown: &Quantity, why: String| {
        if is_wrong {
            errors.push(field::invalid(&range.path.child(key), &shown.to_string(), why));
        }
    };
    refuse_if(min > all, "min", min, format!("min is larger than capacity value: {all}"));
    refuse_if(default < min, "default", default, format!("default is less than min: {min}"));
    if let Some(max) = max {
        refuse_if(min > max, "max", min, format!("min is larger than max: {max}"));
        refuse_if(max > all, "max", max, format!("max is larger than capacity value: {all}"));
        refuse_if(default > max, "default", default, format!("default is more than max: {max}"));
    }
    let Some(step) = step else { return };
    if step.value() <= 0 {
        return refuse_if(true, "step", step, POSITIVE.to_owned());
    }
    let second = min.add(step);
    refuse_if(second > *all, "step", step, format!("one step {second} is larger than capacity value: {all}"));
    for amount in [default].into_iter().chain(max) {
        let is_between = amount.value().saturating_sub(min.value()) % step.value() != 0;
        refuse_if(is_between, "step", amount, format!("value is not a multiple of a given step ({step}) from ({min})"));
    }
}
