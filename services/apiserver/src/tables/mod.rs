//! Responses for `Accept: …;as=Table` and `;as=PartialObjectMetadata`.

use std::sync::Arc;

use jiff::Timestamp;
use serde_json::{Map, Value, json};
use trireme_kinds::{Column, Kind};
use trireme_machinery::status::Status;

use crate::admission::storage::default_storage_class;
use crate::describe::describe;
use crate::types::Stored;

/// What each row includes besides its cells.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum IncludeObject {
    /// Nothing.
    None,
    /// The object's metadata.
    #[default]
    Metadata,
    /// The whole object.
    Object,
}

impl IncludeObject {
    /// Reads the query parameter `includeObject`.
    pub(crate) fn parse(value: Option<&str>) -> Result<Self, Status> {
        match value {
            None | Some("" | "Metadata") => Ok(Self::Metadata),
            Some("None") => Ok(Self::None),
            Some("Object") => Ok(Self::Object),
            Some(other) => Err(Status::bad_request(format!("unrecognized includeObject value: {other:?}"))),
        }
    }
}

/// A Table of `objects` in `version` of meta.k8s.io (`v1` or `v1beta1`), without list metadata. Only each object's row
/// is retained.
#[must_use]
pub(crate) fn render(
    kind: &Kind,
    objects: impl IntoIterator<Item = Value>,
    include: IncludeObject,
    version: &str,
    now: Timestamp,
) -> Value {
    let mut table = json!({
        "kind": "Table",
        "apiVersion": format!("meta.k8s.io/{version}"),
        "metadata": {},
        "columnDefinitions": columns(kind),
    });
    // Assigned separately, because `json!` would copy the rows.
    table["rows"] = objects.into_iter().map(|object| row(kind, object, include, version, now)).collect();
    table
}

/// Marks the default in the table of a list of StorageClasses. Several can claim to be the default, so a single object's
/// table has no mark, as in Kubernetes.
pub(crate) fn mark_default_class(kind: &Kind, objects: &[Arc<Stored>], table: &mut Value) {
    if kind.group != "storage.k8s.io" || kind.plural != "storageclasses" {
        return;
    }
    let Some(name) = default_storage_class(objects) else { return };

    for row in table["rows"].as_array_mut().into_iter().flatten() {
        if row["cells"][0] == name {
            row["cells"][0] = json!(format!("{name} (default)"));
        }
    }
}

/// The column definitions of a kind.
#[must_use]
pub(crate) fn columns(kind: &Kind) -> Vec<Value> {
    kind.hooks.columns().iter().map(column).collect()
}

fn column(column: &Column) -> Value {
    let doc_field = column.doc.as_ref().filter(|_| column.description.is_empty());
    let description = doc_field.and_then(|(type_name, field)| describe(type_name, Some(field)));
    json!({
        "name": column.name,
        "type": column.ty,
        "format": column.format,
        "description": description.as_deref().unwrap_or(&column.description),
        "priority": column.priority,
    })
}

/// One row.
#[must_use]
pub(crate) fn row(kind: &Kind, object: Value, include: IncludeObject, version: &str, now: Timestamp) -> Value {
    let mut row = json!({"cells": kind.cells(&object, now)});
    row["object"] = match include {
        IncludeObject::None => Value::Null,
        IncludeObject::Metadata => partial_metadata(object, version),
        IncludeObject::Object => object,
    };
    row
}

/// The object's metadata as a PartialObjectMetadata.
#[must_use]
pub(crate) fn partial_metadata(mut object: Value, version: &str) -> Value {
    let mut out = Map::new();
    out.insert("kind".into(), json!("PartialObjectMetadata"));
    out.insert("apiVersion".into(), json!(format!("meta.k8s.io/{version}")));
    let mut metadata = object.get_mut("metadata").map_or_else(|| json!({}), Value::take);
    if object["kind"] == "DaemonSet" && object["apiVersion"] == "apps/v1" {
        // Upstream exposes this field as an annotation only on the full object.
        remove_annotation(&mut metadata, "deprecated.daemonset.template.generation");
    }
    out.insert("metadata".into(), metadata);
    Value::Object(out)
}

fn remove_annotation(metadata: &mut Value, key: &str) {
    let Some(annotations) = metadata.get_mut("annotations").and_then(Value::as_object_mut) else { return };
    annotations.remove(key);
    if annotations.is_empty()
        && let Some(metadata) = metadata.as_object_mut()
    {
        metadata.remove("annotations");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn daemon_set_metadata_omits_the_template_generation() {
        let metadata = |api_version: &str, annotations: Value| {
            let set = json!({"apiVersion": api_version, "kind": "DaemonSet", "metadata": {"annotations": annotations}});
            partial_metadata(set, "v1")["metadata"].take()
        };
        let key = "deprecated.daemonset.template.generation";
        assert_eq!(metadata("apps/v1", json!({key: "1"})), json!({}));
        assert_eq!(metadata("apps/v1", json!({key: "1", "a": "b"})), json!({"annotations": {"a": "b"}}));
        // A custom resource may have the same kind name. Its annotation is an ordinary one.
        let annotations = json!({key: "1"});
        assert_eq!(metadata("apps.kruise.io/v1alpha1", annotations.clone()), json!({"annotations": annotations}));
    }
}
