//! Consumable capacity: how much of a device one request takes.

use std::collections::BTreeMap;

use k8s_openapi::api::resource::v1::{CapacityRequestPolicyRange, DeviceCapacity};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as Text;
use trireme_machinery::quantity::Quantity;

/// Capacities by name.
pub(super) type Amounts = BTreeMap<String, Quantity>;

/// The API server has validated the text.
pub(super) fn parse(text: &Text) -> Quantity {
    Quantity::parse(&text.0).unwrap_or_default()
}

pub(super) fn amounts(list: Option<&BTreeMap<String, Text>>) -> Amounts {
    list.into_iter().flatten().map(|(name, text)| (name.clone(), parse(text))).collect()
}

/// What a request consumes of each capacity; `None` if even the unused device cannot provide it.
pub(super) fn consumption(
    capacities: Option<&BTreeMap<String, DeviceCapacity>>,
    requested: &Amounts,
) -> Option<Amounts> {
    if !requested.keys().all(|name| capacities.is_some_and(|capacities| capacities.contains_key(name))) {
        return None;
    }
    let consume = |(name, capacity): (&String, &DeviceCapacity)| {
        let amount = round_up(capacity, requested.get(name))?;
        (!amount.is_negative() && amount <= parse(&capacity.value)).then(|| (name.clone(), amount))
    };
    capacities.into_iter().flatten().map(consume).collect()
}

/// The smallest amount that the request policy allows. Without a request, that is the default, or else everything.
fn round_up(capacity: &DeviceCapacity, requested: Option<&Quantity>) -> Option<Quantity> {
    let policy = capacity.request_policy.as_ref();
    let Some(requested) = requested else {
        return Some(parse(policy.and_then(|policy| policy.default.as_ref()).unwrap_or(&capacity.value)));
    };
    match policy.map(|policy| (&policy.valid_range, policy.valid_values.as_deref())) {
        Some((Some(range), _)) => round_up_in_range(range, requested),
        Some((_, Some(values @ [_, ..]))) => values.iter().map(parse).find(|value| value >= requested),
        _ => Some(requested.clone()),
    }
}

fn round_up_in_range(range: &CapacityRequestPolicyRange, requested: &Quantity) -> Option<Quantity> {
    let min = parse(&range.min);
    let rounded = match range.step.as_ref().map(parse) {
        _ if *requested < min => min,
        None => requested.clone(),
        Some(step) => {
            let above_min = u64::try_from(requested.value().checked_sub(min.value())?).ok()?;
            let above_min = above_min.checked_next_multiple_of(u64::try_from(step.value()).ok()?)?;
            Quantity::from_value(min.value().checked_add_unsigned(above_min)?, step.format())
        }
    };
    (rounded >= *requested && range.max.as_ref().is_none_or(|max| rounded <= parse(max))).then_some(rounded)
}
