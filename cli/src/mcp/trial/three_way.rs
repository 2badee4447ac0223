//! The patch that `kubectl apply` sends: it sets the manifest's fields, and removes those that only the previous manifest
//! had. No I/O.

use serde_json::{Map, Value, json};
use trireme_machinery::{
    schema::{Schema, Shape, TypeId},
    tree,
};

/// A strategic merge patch for a built-in type, and otherwise a JSON merge patch.
pub(super) fn patch(previous: &Value, manifest: &Value, current: &Value, schema: &Schema, ty: Option<TypeId>) -> Value {
    let (Some(fields), true) = (manifest.as_object(), current.is_object()) else { return manifest.clone() };
    let removed = previous.as_object().into_iter().flatten().filter(|(key, _)| !fields.contains_key(*key));
    let mut result = Map::from_iter(removed.map(|(key, _)| (key.clone(), Value::Null)));
    for (key, value) in fields {
        let child = ty.and_then(|ty| schema.child(ty, key));
        let field =
            ty.and_then(|ty| if let Shape::Object(object) = schema.shape(ty) { object.field(key) } else { None });
        let strategy = field.map(|field| field.patch_strategy).unwrap_or_default();
        let nested = |previous, manifest: &Value, current: &Value, ty| {
            let mut patch = patch(previous, manifest, current, schema, ty);
            let kept = manifest.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null());
            let kept = Vec::from_iter(kept.map(|(key, _)| key));
            if strategy.retain_keys && current.is_object() && !kept.is_empty() {
                patch["$retainKeys"] = json!(kept);
            }
            patch
        };
        let (Some(items), true) = (value.as_array(), strategy.merge && current[key].is_array()) else {
            let patched =
                if strategy.replace { value.clone() } else { nested(&previous[key], value, &current[key], child) };
            result.insert(key.clone(), patched);
            continue;
        };
        let Some(merge_key) = field.and_then(|field| field.patch_merge_key.as_deref()) else {
            let removed = Vec::from_iter(tree::items(&previous[key]).filter(|item| !items.contains(item)));
            result.extend((!removed.is_empty()).then(|| (format!("$deleteFromPrimitiveList/{key}"), json!(removed))));
            result.insert(key.clone(), value.clone());
            continue;
        };
        let item_type =
            child.and_then(|list| if let Shape::List { of, .. } = schema.shape(list) { Some(*of) } else { None });
        let same = |list, item| namesake(list, item, merge_key);
        let changed =
            items.iter().map(|item| nested(same(&previous[key], item), item, same(&current[key], item), item_type));
        let removed = tree::items(&previous[key]).filter(|item| same(value, item).is_null());
        let removed = removed.map(|item| json!({merge_key: item[merge_key], "$patch": "delete"}));
        result.insert(key.clone(), changed.chain(removed).collect());
        let order = items.iter().map(|item| json!({merge_key: item[merge_key]}));
        result.insert(format!("$setElementOrder/{key}"), order.collect());
    }
    Value::Object(result)
}

fn namesake<'a>(list: &'a Value, item: &Value, merge_key: &str) -> &'a Value {
    tree::items(list).find(|other| other[merge_key] == item[merge_key]).unwrap_or(&Value::Null)
}
