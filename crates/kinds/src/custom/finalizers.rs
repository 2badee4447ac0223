//! Warns, as upstream does, about finalizer names that are not qualified by a domain.

use std::collections::BTreeSet;

use serde_json::Value;
use trireme_machinery::{go, meta, names};

/// The standard finalizers, which have no domain.
const STANDARD_FINALIZERS: [&str; 3] = ["foregroundDeletion", "kubernetes", "orphan"];

/// Warnings for the finalizers that `old` does not have.
pub(super) fn warnings(object: &Value, old: Option<&Value>) -> Vec<String> {
    let existing: BTreeSet<&str> = old.into_iter().flat_map(meta::finalizers).collect();
    let new: BTreeSet<&str> = meta::finalizers(object).filter(|name| !existing.contains(name)).collect();
    new.into_iter().flat_map(name_warnings).collect()
}

fn name_warnings(name: &str) -> Vec<String> {
    let mut messages = names::is_qualified_name(name);
    if !name.contains('/') && !STANDARD_FINALIZERS.contains(&name) {
        let path_hint = if name.contains('.') { " including a path (/)" } else { "" };
        messages.push(format!(
            "prefer a domain-qualified finalizer name{path_hint} to avoid accidental conflicts with other finalizer writers"
        ));
    }
    messages.into_iter().map(|message| format!("metadata.finalizers: {}: {message}", go::quote(name))).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The messages are those of upstream's `validateKubeFinalizerName`.
    #[test]
    fn warns_once_about_unqualified_names() {
        let object = |finalizers: &[&str]| json!({"metadata": {"finalizers": finalizers}});
        let good = object(&["orphan", "example.com/mine"]);
        assert_eq!(warnings(&good, None), Vec::<String>::new());
        let suffix = "to avoid accidental conflicts with other finalizer writers";
        let unqualified = object(&["mine", "example.com"]);
        let expected = [
            format!(
                "metadata.finalizers: \"example.com\": prefer a domain-qualified finalizer name including a path (/) {suffix}"
            ),
            format!("metadata.finalizers: \"mine\": prefer a domain-qualified finalizer name {suffix}"),
        ];
        assert_eq!(warnings(&unqualified, Some(&good)), expected);
        assert_eq!(warnings(&unqualified, Some(&unqualified)), Vec::<String>::new());
    }
}
