//! Validates the metadata of any kind.

use std::collections::HashSet;

use serde_json::{Map, Value};
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::gvk::GroupVersionKind;
use trireme_machinery::names;
use trireme_machinery::path::Path;

use crate::Kind;
use crate::check::JsonField;

/// The maximum total size of an object's annotations.
pub(crate) const MAX_ANNOTATIONS_BYTES: usize = 256 * 1024;
const MAX_FIELD_MANAGER_LEN: usize = 128;
const MAX_SUBRESOURCE_NAME_LEN: usize = 256;
const IMMUTABLE: &str = "field is immutable";

/// Validates the metadata of a new object, whose name has already been generated.
pub(crate) fn validate(kind: &Kind, obj: &Value) -> ErrorList {
    let (metadata, path) = (&obj["metadata"], Path::new("metadata"));
    let mut errors =
        validate_with(metadata, kind.namespaced, |name, prefix| kind.rules.names.check(name, prefix), &path);
    errors.extend(validate_standard_finalizers(kind, metadata, &path));
    errors
}

/// Validates metadata with a given naming rule.
pub(crate) fn validate_with(
    metadata: &Value,
    namespaced: bool,
    name_rule: impl Fn(&str, bool) -> Vec<String>,
    path: &Path,
) -> ErrorList {
    let mut errors = ErrorList::new();
    let text = |key: &str| metadata[key].as_str().unwrap_or_default();

    let generate_name = text("generateName");
    if !generate_name.is_empty() {
        errors.extend(
            name_rule(generate_name, true)
                .into_iter()
                .map(|m| field::invalid(&path.child("generateName"), generate_name, m)),
        );
    }
    let name = text("name");
    if name.is_empty() {
        errors.push(field::required(&path.child("name"), "name or generateName is required"));
    } else {
        errors.extend(name_rule(name, false).into_iter().map(|m| field::invalid(&path.child("name"), name, m)));
    }
    let namespace = text("namespace");
    if !namespaced {
        if !namespace.is_empty() {
            errors.push(field::forbidden(&path.child("namespace"), "not allowed on this type"));
        }
    } else if namespace.is_empty() {
        errors.push(field::required(&path.child("namespace"), ""));
    } else {
        errors.extend(
            names::is_dns1123_label(namespace)
                .into_iter()
                .map(|m| field::invalid(&path.child("namespace"), namespace, m)),
        );
    }
    errors.extend(validate_common(metadata, path));
    errors.extend(validate_finalizers(metadata, &path.child("finalizers")));
    errors
}

/// Validates a template's metadata, which may only have labels and annotations.
pub(crate) fn validate_template(metadata: &JsonField<'_>, errors: &mut ErrorList) {
    errors.extend(annotations(metadata.get("annotations").value, &metadata.path.child("annotations")));
    errors.extend(labels(metadata.get("labels").value, &metadata.path.child("labels")));
    for key in metadata.value.as_object().into_iter().flatten().map(|(key, _)| key.as_str()) {
        if !matches!(key, "labels" | "annotations") && metadata.has(key) {
            // Upstream derives the name from that of its Go field.
            let key = if key == "uid" { "uID" } else { key };
            errors.push(field::forbidden(&metadata.path.child(key), "cannot be set"));
        }
    }
}

/// Validates a metadata update.
pub(crate) fn validate_update(kind: &Kind, new: &Value, old: &Value) -> ErrorList {
    let path = Path::new("metadata");
    let (new, old) = (&new["metadata"], &old["metadata"]);
    let mut errors = ErrorList::new();

    if !old["deletionTimestamp"].is_null() {
        let existing: Vec<&str> = strings(&old["finalizers"]);
        let mut added: Vec<&str> = strings(&new["finalizers"]).into_iter().filter(|f| !existing.contains(f)).collect();
        added.sort_unstable();
        added.dedup();
        if !added.is_empty() {
            let list = added.iter().map(|f| format!("{f:?}")).collect::<Vec<_>>().join(", ");
            let detail = "no new finalizers can be added if the object is being deleted, found new finalizers";
            errors.push(field::forbidden(&path.child("finalizers"), format!("{detail} []string{{{list}}}")));
        }
    }
    if new["resourceVersion"].as_str().unwrap_or_default().is_empty() {
        errors.push(field::invalid(&path.child("resourceVersion"), "", "must be specified for an update"));
    }
    let (new_generation, old_generation) =
        (new["generation"].as_i64().unwrap_or_default(), old["generation"].as_i64().unwrap_or_default());
    if new_generation < old_generation {
        errors.push(field::invalid(&path.child("generation"), &new_generation, "must not be decremented"));
    }
    for key in ["name", "namespace", "uid", "creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds"] {
        if new[key] != old[key] {
            let bad_value = if matches!(key, "name" | "namespace" | "uid") && new[key].is_null() {
                Value::from("")
            } else {
                new[key].clone()
            };
            errors.push(field::invalid(&path.child(key), &bad_value, IMMUTABLE));
        }
    }
    errors.extend(validate_common(new, &path));
    errors.extend(validate_finalizers(new, &path.child("finalizers")));
    errors.extend(validate_standard_finalizers(kind, new, &path));
    errors
}

/// The checks common to create and update.
fn validate_common(metadata: &Value, path: &Path) -> ErrorList {
    let mut errors = ErrorList::new();
    let generation = metadata["generation"].as_i64().unwrap_or_default();
    if generation < 0 {
        errors.push(field::invalid(&path.child("generation"), &generation, "must be greater than or equal to 0"));
    }
    errors.extend(labels(&metadata["labels"], &path.child("labels")));
    errors.extend(annotations(&metadata["annotations"], &path.child("annotations")));
    errors.extend(validate_owner_references(&metadata["ownerReferences"], &path.child("ownerReferences")));
    errors.extend(validate_managed_fields(&metadata["managedFields"], &path.child("managedFields")));
    errors
}

/// Validates labels.
pub fn labels(labels: &Value, path: &Path) -> ErrorList {
    let mut errors = ErrorList::new();
    for (key, value) in pairs(labels) {
        errors.extend(names::is_qualified_name(key).into_iter().map(|m| field::invalid(path, key, m)));
        errors.extend(names::is_label_value(value).into_iter().map(|m| field::invalid(path, value, m)));
    }
    errors
}

/// Validates annotations.
pub fn annotations(annotations: &Value, path: &Path) -> ErrorList {
    let mut errors = ErrorList::new();
    let mut size = 0;
    for (key, value) in pairs(annotations) {
        size += key.len() + value.len();
        errors.extend(names::is_qualified_name(&key.to_lowercase()).into_iter().map(|m| field::invalid(path, key, m)));
    }
    if size > MAX_ANNOTATIONS_BYTES {
        errors.push(field::too_long(path, MAX_ANNOTATIONS_BYTES));
    }
    errors
}

fn validate_owner_references(references: &Value, path: &Path) -> ErrorList {
    let mut errors = ErrorList::new();
    let mut controller: Option<String> = None;
    for (i, reference) in references.as_array().into_iter().flatten().enumerate() {
        let item_path = path.index(i);
        let text = |key: &str| reference[key].as_str().unwrap_or_default();
        let (api_version, kind) = (text("apiVersion"), text("kind"));
        let well_formed = api_version.matches('/').count() < 2 && api_version != "/" && !api_version.ends_with('/');
        if api_version.is_empty() {
            errors.push(field::required(&item_path.child("apiVersion"), "must not be empty"));
        } else if !well_formed {
            errors.push(field::invalid(
                &item_path.child("apiVersion"),
                api_version,
                "must be <group>/<version> or <version>",
            ));
        }
        for key in ["kind", "name", "uid"] {
            if text(key).is_empty() {
                errors.push(field::required(&item_path.child(key), "must not be empty"));
            }
        }
        if api_version == "v1" && kind == "Event" {
            let gvk = GroupVersionKind::from_api_version(api_version, kind);
            errors.push(field::invalid(
                &item_path,
                &go_owner(reference),
                format!("{gvk} is disallowed from being an owner"),
            ));
        }
        if reference["controller"] == true {
            let name = format!("{kind}/{}", text("name"));
            match &controller {
                Some(first) => errors.push(field::invalid(
                    path,
                    references,
                    format!("Only one reference can have Controller set to true. Found \"true\" in references for {first} and {name}"),
                )),
                None => controller = Some(name),
            }
        }
    }
    errors
}

/// An owner reference with the fields that Go always encodes.
fn go_owner(reference: &Value) -> Value {
    let mut map: Map<String, Value> =
        ["apiVersion", "kind", "name", "uid"].into_iter().map(|k| (k.to_owned(), Value::from(""))).collect();
    map.extend(reference.as_object().cloned().unwrap_or_default());
    Value::Object(map)
}

fn validate_finalizers(metadata: &Value, path: &Path) -> ErrorList {
    let list = strings(&metadata["finalizers"]);
    let mut errors: ErrorList = list
        .iter()
        .flat_map(|f| names::is_qualified_name(f).into_iter().map(|m| field::invalid(path, *f, m)))
        .collect();
    if list.contains(&"orphan") && list.contains(&"foregroundDeletion") {
        errors.push(field::invalid(path, &list, "finalizer orphan and foregroundDeletion cannot be both set"));
    }
    errors
}

/// Validates a finalizer name on a built-in kind, which must be a standard one or be qualified by a domain.
pub(crate) fn validate_finalizer_name(name: &str, path: &Path) -> ErrorList {
    let mut errors: ErrorList =
        names::is_qualified_name(name).into_iter().map(|m| field::invalid(path, name, m)).collect();
    errors.extend(validate_standard_finalizer(name, path));
    errors
}

fn validate_standard_finalizer(name: &str, path: &Path) -> Option<field::Error> {
    let is_valid = name.contains('/') || matches!(name, "kubernetes" | "orphan" | "foregroundDeletion");
    (!is_valid)
        .then(|| field::invalid(path, name, "name is neither a standard finalizer name nor is it fully qualified"))
}

/// Validates the finalizers of a built-in kind.
fn validate_standard_finalizers(kind: &Kind, metadata: &Value, path: &Path) -> ErrorList {
    if !kind.rules.standard_finalizers {
        return ErrorList::new();
    }
    let list = strings(&metadata["finalizers"]);
    list.into_iter()
        .enumerate()
        .filter_map(|(i, f)| validate_standard_finalizer(f, &path.child("finalizers").index(i)))
        .collect()
}

/// Removes duplicate errors, keeping the first.
pub(crate) fn dedup_errors(errors: ErrorList) -> ErrorList {
    let mut seen = HashSet::with_capacity(errors.len());
    let is_new: Vec<bool> = errors.iter().map(|error| seen.insert(error)).collect();
    errors.into_iter().zip(is_new).filter_map(|(error, is_new)| is_new.then_some(error)).collect()
}

fn validate_managed_fields(entries: &Value, path: &Path) -> ErrorList {
    let mut errors = ErrorList::new();
    for (i, entry) in entries.as_array().into_iter().flatten().enumerate() {
        let item_path = path.index(i);
        let text = |key: &str| entry[key].as_str().unwrap_or_default();
        match text("operation") {
            "" => errors.push(field::required(&item_path.child("operation"), "must not be empty")),
            "Apply" | "Update" => {}
            other => errors.push(field::not_supported(&item_path.child("operation"), &other, ["Apply", "Update"])),
        }
        if !matches!(text("fieldsType"), "" | "FieldsV1") {
            errors.push(field::invalid(&item_path.child("fieldsType"), text("fieldsType"), "must be `FieldsV1`"));
        }
        errors.extend(validate_field_manager(text("manager"), &item_path.child("manager")));
        if text("subresource").len() > MAX_SUBRESOURCE_NAME_LEN {
            errors.push(field::too_long(&item_path.child("subresource"), MAX_SUBRESOURCE_NAME_LEN));
        }
    }
    errors
}

/// Validates a field manager name.
pub fn validate_field_manager(name: &str, path: &Path) -> ErrorList {
    let mut errors = ErrorList::new();
    if name.len() > MAX_FIELD_MANAGER_LEN {
        errors.push(field::too_long(path, MAX_FIELD_MANAGER_LEN));
    }
    if let Some((i, c)) = name.char_indices().find(|(_, c)| c.is_control()) {
        errors.push(field::invalid(path, name, format!("invalid character U+{:04X} (at position {i})", u32::from(c))));
    }
    errors
}

fn strings(list: &Value) -> Vec<&str> {
    list.as_array().into_iter().flatten().filter_map(Value::as_str).collect()
}

/// The entries of a string map, sorted by key.
fn pairs(map: &Value) -> impl Iterator<Item = (&str, &str)> {
    map.as_object().into_iter().flatten().map(|(k, v)| (k.as_str(), v.as_str().unwrap_or_default()))
}
