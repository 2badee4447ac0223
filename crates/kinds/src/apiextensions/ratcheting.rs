//! [Validation
//! ratcheting](https://kubernetes.io/docs/tasks/extend-kubernetes/custom-resources/custom-resource-definitions/#validation-ratcheting):
//! an update need not fix the values that it leaves unchanged.
//!
//! Upstream: `CorrelatedObject` of `k8s.io/apiserver/pkg/cel/common`.

use std::collections::HashMap;

use serde_json::Value;

use super::props::{Child, Props};

/// Pairs each list item with its counterpart in the `old` list. Only map lists can be correlated, and for duplicate
/// keys the first item wins.
pub(super) fn correlate<'a>(
    props: &Props,
    items: &'a [Value],
    old: Option<&'a Value>,
) -> impl Iterator<Item = (&'a Value, Option<&'a Value>)> {
    let keys = &props.list_map_keys;
    let key_of = move |item: &'a Value| keys.iter().map(|key| item.get(key)).collect::<Vec<_>>();
    let old = old.and_then(Value::as_array).filter(|_| !keys.is_empty());
    let old_by_key: HashMap<_, _> = old.into_iter().flatten().rev().map(|item| (key_of(item), item)).collect();
    items.iter().map(move |item| (item, old_by_key.get(&key_of(item)).copied()))
}

/// Whether a value is unchanged. The order of a map list is ignored, and a field without a schema counts as changed.
pub(super) fn is_unchanged(props: &Props, value: &Value, old: Option<&Value>) -> bool {
    match (value, old, props.item()) {
        (Value::Object(fields), Some(Value::Object(before)), _) => {
            fields.len() == before.len()
                && fields.iter().all(|(key, value)| {
                    let props = props.child(key).and_then(Child::props);
                    props.is_some_and(|props| is_unchanged(props, value, before.get(key)))
                })
        }
        (Value::Array(items), Some(Value::Array(before)), Some(item)) if !props.list_map_keys.is_empty() => {
            items.len() == before.len()
                && correlate(props, items, old).all(|(value, old)| is_unchanged(item, value, old))
        }
        _ => old == Some(value),
    }
}
