//! The schema of a CustomResourceDefinition: upstream's `JSONSchemaProps`.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;
use trireme_machinery::path::Path;

use super::pattern::Pattern;

/// The schema of one value. Unset keywords are empty.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Props {
    /// `object`, `array`, `string`, `integer`, `number` or `boolean`.
    #[serde(rename = "type")]
    pub(crate) ty: String,
    pub(crate) format: String,
    pub(crate) title: String,
    pub(crate) description: String,
    pub(crate) nullable: bool,
    pub(crate) default: Option<Value>,
    pub(crate) properties: BTreeMap<String, Props>,
    pub(crate) additional_properties: Option<Additional>,
    pub(crate) items: Option<Items>,
    pub(crate) required: Vec<String>,
    #[serde(rename = "enum")]
    pub(crate) values: Vec<Value>,
    pub(crate) pattern: Pattern,
    pub(crate) maximum: Option<f64>,
    pub(crate) exclusive_maximum: bool,
    pub(crate) minimum: Option<f64>,
    pub(crate) exclusive_minimum: bool,
    pub(crate) multiple_of: Option<f64>,
    pub(crate) max_length: Option<i64>,
    pub(crate) min_length: Option<i64>,
    pub(crate) max_items: Option<i64>,
    pub(crate) min_items: Option<i64>,
    pub(crate) unique_items: bool,
    pub(crate) max_properties: Option<i64>,
    pub(crate) min_properties: Option<i64>,
    pub(crate) all_of: Vec<Props>,
    pub(crate) any_of: Vec<Props>,
    pub(crate) one_of: Vec<Props>,
    pub(crate) not: Option<Box<Props>>,
    /// Unknown fields are preserved.
    #[serde(rename = "x-kubernetes-preserve-unknown-fields")]
    pub(crate) preserves: Option<bool>,
    /// The value is an embedded Kubernetes object, with metadata.
    #[serde(rename = "x-kubernetes-embedded-resource")]
    pub(crate) embedded: bool,
    #[serde(rename = "x-kubernetes-int-or-string")]
    pub(crate) int_or_string: bool,
    /// `atomic`, `set` or `map`.
    #[serde(rename = "x-kubernetes-list-type")]
    pub(crate) list_type: Option<String>,
    #[serde(rename = "x-kubernetes-list-map-keys")]
    pub(crate) list_map_keys: Vec<String>,
    /// `atomic` or `granular`.
    #[serde(rename = "x-kubernetes-map-type")]
    pub(crate) map_type: Option<String>,
    #[serde(rename = "x-kubernetes-validations")]
    pub(crate) rules: Vec<Rule>,
    // OpenAPI keywords that definitions may not use.
    #[serde(rename = "$ref")]
    pub(crate) reference: Option<String>,
    #[serde(rename = "$schema")]
    pub(crate) schema: String,
    pub(crate) id: String,
    pub(crate) pattern_properties: BTreeMap<String, Value>,
    pub(crate) dependencies: BTreeMap<String, Value>,
    pub(crate) definitions: BTreeMap<String, Value>,
    pub(crate) additional_items: Option<Value>,
}

/// The schema for keys that `properties` does not list.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(untagged)]
pub(crate) enum Additional {
    /// Whether such keys are allowed.
    Allowed(bool),
    /// The schema of their values.
    Schema(Box<Props>),
}

/// The schema of a list's items.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(untagged)]
pub(crate) enum Items {
    /// One schema for all items.
    Single(Box<Props>),
    /// One schema per position, which definitions may not use.
    Tuple(Vec<Props>),
}

/// A CEL rule, with the message for a violation.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Rule {
    pub(crate) rule: String,
    pub(crate) message: String,
    pub(crate) message_expression: String,
    pub(crate) reason: Option<String>,
    pub(crate) field_path: String,
    pub(crate) optional_old_self: Option<bool>,
}

/// How a schema describes a key.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Child<'a> {
    /// The schema of its value.
    Schema(&'a Props),
    /// The key is allowed, without a schema.
    Allowed,
}

// === impl Child ===

impl<'a> Child<'a> {
    pub(crate) fn props(self) -> Option<&'a Props> {
        match self {
            Self::Schema(props) => Some(props),
            Self::Allowed => None,
        }
    }
}

// === impl Props ===

impl Props {
    /// How the schema describes a key; `None` if the key is unknown.
    pub(crate) fn child(&self, key: &str) -> Option<Child<'_>> {
        if let Some(property) = self.properties.get(key) {
            return Some(Child::Schema(property));
        }
        match self.additional_properties.as_ref()? {
            Additional::Schema(props) => Some(Child::Schema(props)),
            Additional::Allowed(_) => Some(Child::Allowed),
        }
    }

    /// The schema of each item.
    pub(crate) fn item(&self) -> Option<&Props> {
        match self.items.as_ref()? {
            Items::Single(props) => Some(props),
            Items::Tuple(_) => None,
        }
    }

    /// The schema of additional properties.
    pub(crate) fn additional(&self) -> Option<&Props> {
        match self.additional_properties.as_ref()? {
            Additional::Schema(props) => Some(props),
            Additional::Allowed(_) => None,
        }
    }

    /// Whether unknown fields are preserved.
    pub(crate) fn preserves_unknown_fields(&self) -> bool {
        self.preserves == Some(true)
    }

    /// This schema and all its descendants.
    pub(crate) fn subschemas(&self) -> Vec<&Props> {
        let mut found = vec![self];
        let mut next = 0;
        while let Some(props) = found.get(next).copied() {
            let nested = [&props.all_of, &props.any_of, &props.one_of].into_iter().flatten();
            let values = props.properties.values().chain(props.item()).chain(props.additional());
            found.extend(values.chain(nested).chain(props.not.as_deref()));
            next += 1;
        }
        found
    }

    /// The subschema at a path such as `.spec.replicas`, and the path as shown in errors. With `allow_brackets`, a
    /// segment may also be written as `['a.b']`.
    pub(crate) fn find<'a>(&'a self, path: &'a str, allow_brackets: bool) -> Result<(&'a Props, Path), String> {
        let missing = || "does not refer to a valid field".to_owned();
        let (mut current, mut field_path) = (self, Path::nil());
        let mut rest = path;
        while !rest.is_empty() {
            let segment;
            if let Some(quoted) = rest.strip_prefix('[') {
                if !allow_brackets {
                    return Err("array notation is not allowed".to_owned());
                }
                let quoted = quoted.strip_prefix('\'').ok_or_else(|| {
                    let token = quoted.split([']', '.', '[']).next().unwrap_or_default();
                    format!("expected single quoted string but got {token}")
                })?;
                let (name, remainder) = quoted.split_once("']").ok_or("unexpected end of JSON path")?;
                (segment, rest) = (name, remainder);
            } else if let Some(after_dot) = rest.strip_prefix('.') {
                let end = after_dot.find(['.', '[', ']']).unwrap_or(after_dot.len());
                if end == 0 {
                    return Err(if after_dot.is_empty() {
                        "unexpected end of JSON path".to_owned()
                    } else {
                        missing()
                    });
                }
                (segment, rest) = after_dot.split_at(end);
            } else {
                let token = rest.split(['.', '[', ']']).next().unwrap_or_default();
                return Err(format!("expected [ or . but got: {token}"));
            }
            field_path =
                if current.properties.is_empty() { field_path.key(segment) } else { field_path.child(segment) };
            current =
                if current.properties.is_empty() { current.additional() } else { current.properties.get(segment) }
                    .ok_or_else(missing)?;
        }
        Ok((current, field_path))
    }
}
