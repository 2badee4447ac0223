//! The kinds of the API for tests, and the clock that it controls.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use jiff::Timestamp;
use serde_json::{Value, json};
use trireme_kinds::{Kind, custom};
use trireme_machinery::codec::yaml;
use trireme_testing::{CLOCK_ADVANCES, ClockStatus, DEFINITIONS, GROUP, LAST, RESETS};

use super::Reader;

/// A kind that is built in, but behaves like a custom resource.
pub(crate) struct TestingKind {
    pub(crate) kind: Arc<Kind>,
    /// Its CustomResourceDefinition, which is never stored.
    pub(crate) definition: Value,
}

static KINDS: LazyLock<BTreeMap<String, TestingKind>> = LazyLock::new(|| {
    let entries = yaml::parse(DEFINITIONS.as_bytes()).map(|parsed| parsed.value).unwrap_or_default();
    let entries = entries.as_object().into_iter().flatten();
    entries.filter_map(|(plural, entry)| Some((plural.clone(), build(plural, entry)?))).collect()
});

/// The kind of one of the group's resources.
pub(crate) fn find(plural: &str) -> Option<&'static TestingKind> {
    KINDS.get(plural)
}

fn build(plural: &str, entry: &Value) -> Option<TestingKind> {
    let name = entry["kind"].as_str()?;
    let names =
        json!({"kind": name, "listKind": format!("{name}List"), "plural": plural, "singular": name.to_lowercase()});
    let version = json!({
        "name": "v1",
        "served": true,
        "storage": true,
        "schema": {"openAPIV3Schema": entry["schema"]},
        "subresources": {"status": {}},
        "additionalPrinterColumns": entry["additionalPrinterColumns"],
    });
    let definition = json!({
        "metadata": {"name": format!("{plural}.{GROUP}")},
        "spec": {"group": GROUP, "names": names, "scope": "Cluster", "versions": [version]},
        "status": {"acceptedNames": names, "conditions": [{"type": "Established", "status": "True"}]},
    });
    let mut kind = Kind::clone(&custom::define(&definition)?.stored);
    if [RESETS, CLOCK_ADVANCES].contains(&plural) {
        kind.verbs.retain(|verb| matches!(verb.as_str(), "create" | "get" | "list" | "watch"));
    }
    Some(TestingKind { kind: Arc::new(kind), definition })
}

/// The state of the clock. Unless the test clock is enabled, it is never ahead.
pub(crate) fn clock(reader: &dyn Reader) -> ClockStatus {
    let advance = find(CLOCK_ADVANCES).and_then(|advances| reader.get(&advances.kind, "", LAST));
    advance.map(|advance| ClockStatus::of(&advance.value())).unwrap_or_default()
}

/// The cluster's time.
pub(crate) fn now(reader: &dyn Reader) -> Timestamp {
    clock(reader).time_at(Timestamp::now())
}

#[cfg(test)]
mod tests {
    use trireme_kinds::{Context, Registry};

    use super::*;

    #[test]
    fn every_definition_is_a_valid_one() {
        let definitions =
            Registry::builtin().by_resource("apiextensions.k8s.io", "v1", "customresourcedefinitions").unwrap();
        assert_eq!(KINDS.len(), 4);
        for TestingKind { definition, .. } in KINDS.values() {
            let mut definition = definition.clone();
            let context = Context::internal(Timestamp::now());
            definitions.default(&mut definition);
            definitions.prepare_create(&mut definition, &context);
            let errors = definitions.validate_create(&definition, &context);
            assert!(errors.is_empty(), "{errors:?}");
        }
    }
}
