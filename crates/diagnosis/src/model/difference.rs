//! Compares two versions of an object, and restores the earlier one.

use std::collections::BTreeSet;

use serde_json::{Value, json};

/// A value that differs between two versions.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Field {
    /// As in `spec.containers[web].image`.
    pub(crate) path: String,
    /// Null if the field was added.
    pub(crate) before: Value,
    /// Null if the field was removed.
    pub(crate) after: Value,
    /// Where it is in the later version.
    pointer: String,
}

impl Field {
    /// The operation of a JSON patch that restores the earlier value. Those of one comparison apply in their order.
    pub(crate) fn undo(&self) -> Value {
        match (&self.before, &self.after) {
            (Value::Null, _) => json!({"op": "remove", "path": self.pointer}),
            (before, Value::Null) => json!({"op": "add", "path": self.pointer, "value": before}),
            (before, _) => json!({"op": "replace", "path": self.pointer, "value": before}),
        }
    }
}

/// What a user writes of an object: neither its status nor the metadata that the server or tools maintain.
pub(crate) fn specified(object: &Value) -> Value {
    let mut specified = object.clone();
    if let Some(fields) = specified.as_object_mut() {
        fields.retain(|key, _| !matches!(key.as_str(), "apiVersion" | "kind" | "status"));
        let mut metadata = object["metadata"].as_object().cloned().unwrap_or_default();
        metadata.retain(|key, _| matches!(key.as_str(), "labels" | "finalizers"));
        fields.insert("metadata".to_owned(), metadata.into());
    }
    specified
}

pub(crate) fn compare(before: &Value, after: &Value) -> Vec<Field> {
    let mut fields = Vec::new();
    compare_at("", "", before, after, &mut fields);
    fields
}

fn compare_at(path: &str, pointer: &str, before: &Value, after: &Value, fields: &mut Vec<Field>) {
    match (before, after) {
        _ if before == after => {}
        (Value::Object(old), Value::Object(new)) => {
            for key in BTreeSet::from_iter(old.keys().chain(new.keys())) {
                let path = if path.is_empty() { key.clone() } else { format!("{path}.{key}") };
                let pointer = format!("{pointer}/{}", key.replace('~', "~0").replace('/', "~1"));
                compare_at(&path, &pointer, &before[key], &after[key], fields);
            }
        }
        (Value::Array(old), Value::Array(new)) => compare_lists(path, pointer, old, new, fields),
        _ => fields.push(Field {
            path: path.to_owned(),
            pointer: pointer.to_owned(),
            before: before.clone(),
            after: after.clone(),
        }),
    }
}

fn compare_lists(path: &str, pointer: &str, old: &[Value], new: &[Value], fields: &mut Vec<Field>) {
    let is_named = is_named(old) && is_named(new);
    let mut compare_item = |at: usize, before: &Value, after: &Value| {
        let item = if after.is_null() { before } else { after };
        let key = item["name"].as_str().filter(|_| is_named).map_or_else(|| at.to_string(), str::to_owned);
        compare_at(&format!("{path}[{key}]"), &format!("{pointer}/{at}"), before, after, fields);
    };
    if old.len() == new.len() {
        return old.iter().zip(new).enumerate().for_each(|(at, (before, after))| compare_item(at, before, after));
    }
    // Items were added or removed between a common start and a common end.
    let is_same = |(a, b): &(&Value, &Value)| if is_named { a["name"] == b["name"] } else { a == b };
    let start = old.iter().zip(new).take_while(is_same).count();
    let end = old[start..].iter().rev().zip(new[start..].iter().rev()).take_while(is_same).count();
    (0..start).for_each(|at| compare_item(at, &old[at], &new[at]));
    (1..=end).for_each(|back| compare_item(new.len() - back, &old[old.len() - back], &new[new.len() - back]));
    (start..new.len() - end).rev().for_each(|at| compare_item(at, &Value::Null, &new[at]));
    (start..old.len() - end).for_each(|at| compare_item(at, &old[at], &Value::Null));
}

fn is_named(items: &[Value]) -> bool {
    items.iter().all(|item| item["name"].is_string())
}

/// Whether one path is the other, or leads to a part of it.
pub(crate) fn overlap(a: &str, b: &str) -> bool {
    let rest = a.strip_prefix(b).or_else(|| b.strip_prefix(a));
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
}

#[cfg(test)]
mod tests {
    use trireme_machinery::patch::json::Patch;

    use super::*;

    #[test]
    fn undoing_the_fields_restores_the_earlier_version() {
        let versions = [
            json!({"env": [{"name": "A", "value": "1"}, {"name": "B"}, {"name": "C"}], "args": ["a", "b"], "a/b": 1}),
            json!({"env": [{"name": "A", "value": "2"}, {"name": "C", "value": "3"}], "args": ["b"]}),
            json!({"env": [{"name": "D"}, {"name": "E"}, {"name": "F"}, {"name": "C"}], "args": ["x", "y", "b"]}),
            json!({"env": [], "a/b": {"c": 2}}),
        ];
        for (before, after) in versions.iter().flat_map(|before| versions.iter().map(move |after| (before, after))) {
            let patch = Patch::decode(&compare(before, after).iter().map(Field::undo).collect()).unwrap();
            assert_eq!(patch.apply(after).unwrap(), *before, "from {after}");
        }
    }
}
