//! Checks that the items of sets and of map lists are unique.

use std::collections::HashMap;

use serde_json::{Map, Value};
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::path::Path;

use crate::apiextensions::{Child, Props};

/// Reports duplicates, each at its second occurrence.
pub(super) fn validate(props: &Props, value: &Value, path: &Path, errors: &mut ErrorList) {
    match value {
        Value::Object(map) => {
            for (key, value) in map {
                let Some(Child::Schema(child)) = props.child(key) else { continue };
                let path = if props.properties.contains_key(key.as_str()) { path.child(key) } else { path.key(key) };
                validate(child, value, &path, errors);
            }
        }
        Value::Array(items) => {
            match props.list_type.as_deref() {
                Some("set") => check_unique(items.iter().cloned(), path, errors),
                Some("map") => {
                    if let Some(index) = items.iter().position(|item| !item.is_object() && !item.is_null()) {
                        let detail = "must be an object for an array of list-type map";
                        errors.push(field::invalid(&path.index(index), &items[index], detail));
                    } else {
                        check_unique(items.iter().map(|item| map_key(props, item)), path, errors);
                    }
                }
                _ => {}
            }
            if let Some(item) = props.item() {
                for (index, value) in items.iter().enumerate() {
                    validate(item, value, &path.index(index), errors);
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

fn check_unique(items: impl Iterator<Item = Value>, path: &Path, errors: &mut ErrorList) {
    let mut seen: HashMap<Value, usize> = HashMap::new();
    for (index, item) in items.enumerate() {
        let count = seen.entry(item.clone()).or_default();
        *count += 1;
        if *count == 2 {
            errors.push(field::duplicate(&path.index(index), &item));
        }
    }
}
