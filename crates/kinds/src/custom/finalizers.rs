//! Warns, as upstream does, about finalizer names that are not qualified by a domain.

use std::collections::BTreeSet;

use serde_json::Value;
use trireme_machinery::{go, meta, names};

/// The standard finalizers, which have no domain.
const STANDARD: [&str; 3] = ["foregroundDeletion", "kubernetes", "orphan"];

/// Warnings for the finalizers that `old` does not have.
pub(super) fn warnings(object: &Value, old: Option<&Value>) -> Vec<String> {
    let known: BTreeSet<&str> = old.into_iter().flat_map(meta::finalizers).collect();
    let new: BTreeSet<&str> = meta::finalizers(object).filter(|name| !known.contains(name)).collect();
    new.into_iter().flat_map(odd).collect()
}

fn odd(name: &str) -> Vec<String> {
    let mut why = names::is_qualified_name(name);
    if !name.contains('/') && !STANDARD.contains(&name) {
        let path = if name.contains('.') { " including a path (/)" } else { "" };
        why.push(format!(
            "prefer a domain-qualified finalizer name{path} to avoid accidental conflicts with other finalizer writers"
        ));
    }
    why.into_iter().map(|why| format!("metadata.finalizers: {}: {why}", go::quote(name))).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The messages are those of upstream's `validateKubeFinalizerName`.
    #[test]
    fn names_without_a_domain_are_warned_of_once() {
        let object = |finalizers: &[&str]| json!({"metadata": {"finalizers": finalizers}});
        let good = object(&["orphan", "example.com/mine"]);
        assert_eq!(warnings(&good, None), Vec::<String>::new());
        let why = "to avoid accidental conflicts with other finalizer writers";
        let odd = object(&["mine", "example.com"]);
        let expected = [
            format!(
                "metadata.finalizers: \"example.com\": prefer a domain-qualified finalizer name including a path (/) {why}"
            ),
            format!("metadata.finalizers: \"mine\": prefer a domain-qualified finalizer name {why}"),
        ];
        assert_eq!(warnings(&odd, Some(&good)), expected);
        assert_eq!(warnings(&odd, Some(&odd)), Vec::<String>::new());
    }
}
