//! Checks that the items of sets and of map lists are unique.

use std::collections::HashMap;

use serde_json::{Map, Value};
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::path::Path;

use crate::apiextensions::{Child, Props};

/// Reports duplicates, each at its second occurrence.
pub(super) fn validate(props: &Props, value: &Value, at: &Path, errors: &mut ErrorList) {
    match value {
        Value::Object(map) => {
            for (key, value) in map {
                let Some(Child::Schema(child)) = props.child(key) else { continue };
                let at = if props.properties.contains_key(key.as_str()) { at.child(key) } else { at.key(key) };
                validate(child, value, &at, errors);
            }
        }
        Value::Array(items) => {
            match props.list_type.as_deref() {
                Some("set") => check_unique(items.iter().cloned(), at, errors),
                Some("map") => {
                    if let Some(index) = items.iter().position(|item| !item.is_object() && !item.is_null()) {
                        let detail = "must be an object for an array of list-type map";
                        errors.push(field::invalid(&at.index(index), &items[index], detail));
                    } else {
                        check_unique(items.iter().map(|item| map_key(props, item)), at, errors);
                    }
                }
                _ => {}
            }
            if let Some(item) = props.item() {
                for (index, value) in items.iter().enumerate() {
                    validate(item, value, &at.index(index), errors);
                }
            }
        }
        _ => {}
    }
}

/// The key that identifies an item.
fn map_key(props: &Props, item: &Value) -> Value {
    let entries = props.list_map_keys.iter().filter_map(|key| Some((key.clone(), item.get(key.as_str())?.clone())));
    Value::Object(entries.collect::<Map<_, _>>())
}

fn check_unique(items: impl Iterator<Item = Value>, at: &Path, errors: &mut ErrorList) {
    let mut seen: HashMap<Value, usize> = HashMap::new();
    for (index, item) in items.enumerate() {
        let count = seen.entry(item.clone()).or_default();
        *count += 1;
        if *count == 2 {
            errors.push(field::duplicate(&at.index(index), &item));
        }
    }
}
