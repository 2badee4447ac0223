//! Formats violations.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::pod;

/// Formats the items as `"a", "b"`.
pub(super) fn quoted<S: AsRef<str>>(items: impl IntoIterator<Item = S>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| format!("\"{}\"", item.as_ref())).collect();
    items.join(", ")
}

/// Picks the singular or plural form.
pub(super) fn plural(count: usize, singular: &'static str, plural: &'static str) -> &'static str {
    if count == 1 { singular } else { plural }
}

/// Formats the names as `container "a"` or `containers "a", "b"`.
pub(super) fn format_containers(names: &[&str]) -> String {
    format!("{} {}", plural(names.len(), "container", "containers"), quoted(names))
}

/// Formats where a field is set: `pod`, `container "a"`, or both.
pub(super) fn format_locations(pod: bool, names: &[&str]) -> Option<String> {
    let mut parts = Vec::new();
    if pod {
        parts.push("pod".to_owned());
    }
    if !names.is_empty() {
        parts.push(format_containers(names));
    }
    (!parts.is_empty()).then(|| parts.join(" and "))
}

/// The names of the containers that match a predicate.
pub(super) fn container_names<'a>(spec: &'a Value, mut predicate: impl FnMut(&'a Value) -> bool) -> Vec<&'a str> {
    pod::containers(spec)
        .filter(|(_, container)| predicate(container))
        .map(|(_, container)| pod::text(container, "name"))
        .collect()
}

/// The forbidden values of one field in the Pod's and containers' security contexts, and where they are set.
pub(super) fn find_forbidden_values<'a>(
    spec: &'a Value,
    pointer: &str,
    allowed: impl Fn(&Value) -> bool,
    format_value: impl Fn(&'a Value) -> String,
) -> (bool, Vec<&'a str>, BTreeSet<String>) {
    let mut values = BTreeSet::new();
    let mut is_forbidden = |object: &'a Value| {
        let Some(value) = object["securityContext"].pointer(pointer).filter(|value| !value.is_null()) else {
            return false;
        };
        if allowed(value) {
            return false;
        }
        values.insert(format_value(value));
        true
    };
    let on_pod = is_forbidden(spec);
    let names = container_names(spec, &mut is_forbidden);
    (on_pod, names, values)
}

/// A string value, verbatim.
pub(super) fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}
