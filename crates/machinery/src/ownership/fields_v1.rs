//! `FieldsV1`: a set of field paths as JSON.

use serde_json::{Map, Value};

use super::set::{Element, Set};

/// Serializes a set: `{"f:spec":{"f:replicas":{}}}`. A member that also has children is marked with a dot.
pub(super) fn write(set: &Set) -> Value {
    let mut map = Map::new();
    for element in set.members.iter().filter(|element| set.children.get(*element).is_none_or(Set::is_empty)) {
        map.insert(name(element), Value::Object(Map::new()));
    }
    for (element, below) in set.children.iter().filter(|(_, below)| !below.is_empty()) {
        let mut inner = match write(below) {
            Value::Object(inner) => inner,
            _ => Map::new(),
        };
        if set.members.contains(element) {
            inner.insert(".".to_owned(), Value::Object(Map::new()));
        }
        map.insert(name(element), Value::Object(inner));
    }
    Value::Object(map)
}

/// Parses a set. Returns `None` if it is malformed.
pub(super) fn read(value: &Value) -> Option<Set> {
    let mut set = Set::default();
    for (key, below) in value.as_object()? {
        if key == "." {
            continue;
        }
        let element = element(key)?;
        let inner = below.as_object()?;
        if inner.is_empty() || inner.contains_key(".") {
            set.members.insert(element.clone());
        }
        if inner.keys().any(|key| key != ".") {
            set.children.insert(element, read(below)?);
        }
    }
    Some(set)
}

/// Whether a set is in the canonical form that [`write`] produces, so that it can be reused without parsing.
pub(super) fn is_settled(fields: &Value) -> bool {
    fields.as_object().is_some_and(|fields| fields.iter().all(|(key, below)| is_step(key) && is_branch(below)))
}

/// Whether this is a valid subtree of a canonical set.
fn is_branch(below: &Value) -> bool {
    let Some(inner) = below.as_object() else { return false };
    let is_valid_dot = |dot: &Value| inner.len() > 1 && dot.as_object().is_some_and(Map::is_empty);
    inner.get(".").is_none_or(is_valid_dot)
        && inner.iter().filter(|(key, _)| *key != ".").all(|(key, below)| is_step(key) && is_branch(below))
}

fn is_step(key: &str) -> bool {
    key.starts_with("f:") || element(key).is_some_and(|element| name(&element) == key)
}

/// Whether a canonical set contains all paths of `set`.
pub(super) fn holds(fields: &Value, set: &Set) -> bool {
    let at = |element: &Element| fields.get(name(element));
    set.members.iter().all(|element| at(element).is_some_and(ends))
        && set.children.iter().all(|(element, below)| at(element).map_or(below.is_empty(), |inner| holds(inner, below)))
}

/// Whether a canonical set contains any path of `set`.
pub(super) fn meets(fields: &Value, set: &Set) -> bool {
    let at = |element: &Element| fields.get(name(element));
    set.members.iter().any(|element| at(element).is_some_and(ends))
        || set.children.iter().any(|(element, below)| at(element).is_some_and(|inner| meets(inner, below)))
}

/// Whether the path with this subtree is itself a member.
fn ends(below: &Value) -> bool {
    below.as_object().is_some_and(|inner| inner.is_empty() || inner.contains_key("."))
}

fn name(element: &Element) -> String {
    match element {
        Element::Field(field) => ["f:", field].concat(),
        Element::Value(value) => format!("v:{value}"),
        Element::Index(index) => format!("i:{index}"),
        Element::Key(pairs) => {
            let pair = |(key, value): &(String, String)| {
                [&serde_json::to_string(key).unwrap_or_default(), ":", value].concat()
            };
            ["k:{", &pairs.iter().map(pair).collect::<Vec<_>>().join(","), "}"].concat()
        }
    }
}

fn element(name: &str) -> Option<Element> {
    let (kind, rest) = name.split_once(':')?;
    match kind {
        "f" => Some(Element::field(rest)),
        "v" => serde_json::from_str::<Value>(rest).ok().map(|value| Element::Value(value.to_string())),
        "i" => rest.parse().ok().map(Element::Index),
        "k" => {
            let map: Map<String, Value> = serde_json::from_str(rest).ok()?;
            Some(Element::Key(map.into_iter().map(|(key, value)| (key, value.to_string())).collect()))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn sets_round_trip() {
        let fields = json!({
            "f:metadata": {"f:labels": {".": {}, "f:a": {}}, "f:finalizers": {".": {}, "v:\"x\"": {}}},
            "f:spec": {"f:containers": {"k:{\"name\":\"c\"}": {".": {}, "f:image": {}, "f:ports": {
                "k:{\"containerPort\":80,\"protocol\":\"TCP\"}": {".": {}, "f:containerPort": {}}}}}},
        });
        let set = read(&fields).unwrap();
        assert_eq!(write(&set), fields);
        assert!(is_settled(&fields) && holds(&fields, &set) && meets(&fields, &set));
        assert!(read(&json!({"x": {}})).is_none());
        assert!(read(&json!([])).is_none());
    }

    #[test]
    fn non_canonical_sets_are_detected() {
        for fields in [
            json!({"f:a": {".": {}}}),
            json!({".": {}, "f:a": {}}),
            json!({"f:a": {".": {"f:b": {}}, "f:c": {}}}),
            json!({"f:a": {"v:\"\\u0061\"": {}}}),
            json!({"f:a": {"k:{\"b\":1, \"a\":2}": {}}}),
            json!({"f:a": 1}),
            json!({"x": {}}),
            json!([]),
        ] {
            assert!(!is_settled(&fields), "{fields}");
        }
    }
}
