//! Validates the type and metadata of Kubernetes objects embedded in a custom resource.

use serde_json::{Map, Value};
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::names;
use trireme_machinery::path::Path;

use super::props::{Child, Props};
use crate::{NameRule, metadata};

/// Validates the objects embedded in a value.
pub(crate) fn validate(props: &Props, value: &Value, at: &Path, errors: &mut ErrorList) {
    match value {
        Value::Object(map) => {
            if props.embedded {
                for key in ["apiVersion", "kind"] {
                    validate_type_meta_field(key, map.get(key), &at.child(key), errors);
                }
                if let Some(Value::Object(fields)) = map.get("metadata") {
                    errors.extend(validate_metadata(fields.clone(), &at.child("metadata")));
                }
            }
            for (key, value) in map {
                let Some(Child::Schema(child)) = props.child(key) else { continue };
                let at = if props.properties.contains_key(key.as_str()) { at.child(key) } else { at.key(key) };
                validate(child, value, &at, errors);
            }
        }
        Value::Array(items) => {
            let Some(item) = props.item() else { return };
            for (index, value) in items.iter().enumerate() {
                validate(item, value, &at.index(index), errors);
            }
        }
        _ => {}
    }
}

/// Validates embedded metadata, in which neither a name nor a namespace is required.
fn validate_metadata(mut fields: Map<String, Value>, at: &Path) -> ErrorList {
    fields.entry("name").or_insert_with(|| "unnamed".into());
    let namespaced = fields.contains_key("namespace");
    metadata::validate_with(&fields.into(), namespaced, |name, prefix| NameRule::PathSegment.check(name, prefix), at)
}

fn validate_type_meta_field(key: &str, value: Option<&Value>, at: &Path, errors: &mut ErrorList) {
    let Some(value) = value else { return errors.push(field::required(at, "")) };
    let Some(text) = value.as_str() else { return errors.push(field::invalid(at, value, "must be a string")) };
    if text.is_empty() {
        return errors.push(field::invalid(at, text, "must not be empty"));
    }
    if key == "apiVersion" {
        if text.matches('/').count() > 1 {
            errors.push(field::invalid(at, text, format!("unexpected GroupVersion string: {text}")));
        }
        return;
    }
    let messages = names::is_dns1035_label(&text.to_lowercase());
    if !messages.is_empty() {
        let detail = format!("may have mixed case, but should otherwise match: {}", messages.join(","));
        errors.push(field::invalid(at, text, detail));
    }
}
