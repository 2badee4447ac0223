//! Formats violations.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::pod;

/// `"a", "b"`.
pub(super) fn quoted<S: AsRef<str>>(items: impl IntoIterator<Item = S>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| format!("\"{}\"", item.as_ref())).collect();
    items.join(", ")
}

/// Picks the singular or plural form.
pub(super) fn plural(count: usize, one: &'static str, more: &'static str) -> &'static str {
    if count == 1 { one } else { more }
}

/// `container "a"` or `containers "a", "b"`.
pub(super) fn containers(names: &[&str]) -> String {
    format!("{} {}", plural(names.len(), "container", "containers"), quoted(names))
}

/// Names what set a field: `pod`, `container "a"`, or both.
pub(super) fn setters(pod: bool, names: &[&str]) -> Option<String> {
    let mut parts = Vec::new();
    if pod {
        parts.push("pod".to_owned());
    }
    if !names.is_empty() {
        parts.push(containers(names));
    }
    (!parts.is_empty()).then(|| parts.join(" and "))
}

/// The names of the containers that match a predicate.
pub(super) fn named<'a>(spec: &'a Value, mut wanted: impl FnMut(&'a Value) -> bool) -> Vec<&'a str> {
    pod::containers(spec)
        .filter(|(_, container)| wanted(container))
        .map(|(_, container)| pod::text(container, "name"))
        .collect()
}

/// The forbidden values of one field in the Pod's and containers' security contexts, and where they are set.
pub(super) fn bad_field<'a>(
    spec: &'a Value,
    pointer: &str,
    allowed: impl Fn(&Value) -> bool,
    show: impl Fn(&'a Value) -> String,
) -> (bool, Vec<&'a str>, BTreeSet<String>) {
    let mut values = BTreeSet::new();
    let mut bad = |holder: &'a Value| {
        let Some(value) = holder["securityContext"].pointer(pointer).filter(|value| !value.is_null()) else {
            return false;
        };
        if allowed(value) {
            return false;
        }
        values.insert(show(value));
        true
    };
    let pod = bad(spec);
    let names = named(spec, &mut bad);
    (pod, names, values)
}

/// A string value, verbatim.
pub(super) fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}
