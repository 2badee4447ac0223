//! Migrates between client-side and server-side apply, in both directions.

use std::collections::HashSet;

use serde_json::Value;

use super::check::schema_violations;
use super::merge::field_set;
use super::versions::Version;
use crate::codec::deep;
use crate::{go, meta, tree};

/// The manager of `kubectl apply --server-side`.
pub(super) const KUBECTL: &str = "kubectl";
/// The annotation in which `kubectl apply` stores the applied configuration.
const ANNOTATION: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// The maximum total size of annotations, in bytes.
const MAX_ANNOTATIONS_BYTES: usize = 256 << 10;

/// The paths of the fields that `kubectl apply` set and that have not changed since.
pub(super) fn unchanged_paths(version: &Version, live: &Value) -> HashSet<String> {
    let is_usable =
        |last: &Value| last["apiVersion"] == version.api_version && schema_violations(version.root(), last).is_empty();
    let last = meta::annotation(live, ANNOTATION).and_then(|last| deep::from_slice::<Value>(last.as_bytes()).ok());
    let Some(last) = last.filter(is_usable) else { return HashSet::new() };
    let changes = version.effect(&last, live);
    let mut fields = field_set(version.root(), &last);
    fields.remove(&changes.changed);
    fields.remove(&changes.removed);
    fields.paths().into_iter().collect()
}

/// Updates the last-applied annotation if the object has one.
pub(super) fn update_annotation(applied: &mut Value, config: &Value) {
    if meta::annotation(applied, ANNOTATION).is_none_or(str::is_empty) {
        return;
    }
    let mut config = config.clone();
    tree::remove(&mut config, &["metadata", "annotations", ANNOTATION]);
    let annotations = tree::ensure_map(applied, &["metadata", "annotations"]);
    annotations.insert(ANNOTATION.to_owned(), Value::String(go::json(&config) + "\n"));
    let length = |(key, value): (&String, &Value)| key.len() + value.as_str().map_or(0, str::len);
    if annotations.iter().map(length).sum::<usize>() > MAX_ANNOTATIONS_BYTES {
        annotations.remove(ANNOTATION);
    }
}
