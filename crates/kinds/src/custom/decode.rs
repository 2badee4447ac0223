//! Decodes a custom resource: prunes unknown fields, and nulls in fields that are not nullable.
//!
//! Values keep their types, and validation reports mismatches.

use serde_json::Value;
use trireme_machinery::codec::StrictError;
use trireme_machinery::schema::decode::{DecodeError, Strictness, normalise};
use trireme_machinery::schema::{Schema, TypeId};

use crate::apiextensions::{Child, Props};

/// How to handle a null in a field that is not nullable and has no default.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Nulls {
    /// It is dropped, as in a request body.
    Drop,
    /// It is kept for validation to report, as in the result of an apply.
    Keep,
}

/// Decodes an object and reports the pruned fields.
pub(super) struct Decoder<'a> {
    pub(super) schema: &'a Schema,
    /// The type of `metadata`.
    pub(super) metadata: TypeId,
    pub(super) strictness: Strictness,
    /// The current path, such as `.spec.items[0]`.
    path: String,
    unknown: Vec<StrictError>,
}

// === impl Decoder ===

impl<'a> Decoder<'a> {
    pub(super) fn new(schema: &'a Schema, metadata: TypeId, strictness: Strictness) -> Self {
        Self { schema, metadata, strictness, path: String::new(), unknown: Vec::new() }
    }

    /// Decodes a whole object. Also returns the pruned fields.
    pub(super) fn decode(
        mut self,
        props: &Props,
        mut value: Value,
        nulls: Nulls,
    ) -> Result<(Value, Vec<StrictError>), DecodeError> {
        self.decode_metadata(&mut value)?;
        self.prune(Some(props), &mut value, true);
        if super::defaults::within_budget(props, &value) {
            resolve_nulls(Some(props), &mut value, nulls);
        }
        self.decode_embedded(props, &mut value)?;
        self.unknown.sort_by(|a, b| a.path().cmp(&b.path()));
        Ok((value, self.unknown))
    }

    fn with_segment<T>(&mut self, segment: std::fmt::Arguments<'_>, f: impl FnOnce(&mut Self) -> T) -> T {
        let len = self.path.len();
        self.path.push_str(&segment.to_string());
        let result = f(self);
        self.path.truncate(len);
        result
    }

    fn record_unknown(&mut self, key: &str) {
        if self.strictness == Strictness::Report {
            let path = format!("{}.{key}", self.path);
            self.unknown.push(StrictError::PrunedField(path.trim_start_matches('.').to_owned()));
        }
    }

    /// Prunes unknown fields. Without a schema every field is unknown.
    fn prune(&mut self, props: Option<&Props>, value: &mut Value, is_root: bool) {
        let preserves = props.is_some_and(|props| props.preserves_unknown_fields());
        self.prune_or_preserve(props, value, preserves, is_root);
    }

    fn prune_or_preserve(&mut self, props: Option<&Props>, value: &mut Value, preserves: bool, is_root: bool) {
        match value {
            Value::Object(map) => {
                let is_resource = is_root || props.is_some_and(|props| props.embedded);
                map.retain(|key, value| {
                    if is_resource && matches!(key.as_str(), "apiVersion" | "kind" | "metadata") {
                        return true;
                    }
                    match props.and_then(|props| props.child(key)) {
                        Some(child) => {
                            self.with_segment(format_args!(".{key}"), |this| this.prune(child.props(), value, false));
                            true
                        }
                        None if preserves => true,
                        None => {
                            self.record_unknown(key);
                            false
                        }
                    }
                });
            }
            Value::Array(items) => {
                let item = props.and_then(Props::item);
                if preserves && item.is_none() {
                    return;
                }
                for (index, value) in items.iter_mut().enumerate() {
                    let preserves = preserves || item.is_some_and(|item| item.preserves_unknown_fields());
                    self.with_segment(format_args!("[{index}]"), |this| {
                        this.prune_or_preserve(item, value, preserves, false)
                    });
                }
            }
            _ => {}
        }
    }

    /// Normalizes the type and metadata of embedded objects.
    fn decode_embedded(&mut self, props: &Props, value: &mut Value) -> Result<(), DecodeError> {
        if props.embedded {
            self.decode_metadata(value)?;
        }
        match value {
            Value::Object(map) => {
                for (key, value) in map {
                    if let Some(Child::Schema(child)) = props.child(key) {
                        self.with_segment(format_args!(".{key}"), |this| this.decode_embedded(child, value))?;
                    }
                }
            }
            Value::Array(items) => {
                let Some(item) = props.item() else { return Ok(()) };
                for (index, value) in items.iter_mut().enumerate() {
                    self.with_segment(format_args!("[{index}]"), |this| this.decode_embedded(item, value))?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Decodes the metadata of an object.
    fn decode_metadata(&mut self, value: &mut Value) -> Result<(), DecodeError> {
        let Some(metadata) = value.get_mut("metadata") else { return Ok(()) };
        let (decoded, unknown) = normalise(self.schema, self.metadata, metadata.take(), self.strictness)?;
        *metadata = decoded;
        let path = format!("{}.metadata", self.path);
        for field in unknown.iter().filter_map(StrictError::path) {
            self.unknown.push(StrictError::PrunedField(format!("{}.{field}", path.trim_start_matches('.'))));
        }
        Ok(())
    }
}

/// A null is kept if the schema allows it, and otherwise defaulted or dropped. In a list it is kept and fails
/// validation.
fn resolve_nulls(props: Option<&Props>, value: &mut Value, nulls: Nulls) {
    let resolve = |props: Option<&Props>, value: &mut Value| match props {
        Some(props) if value.is_null() && !props.nullable => match &props.default {
            Some(default) => {
                *value = default.clone();
                true
            }
            None => nulls == Nulls::Keep,
        },
        _ => true,
    };
    match value {
        Value::Object(map) => map.retain(|key, value| {
            let child = props.and_then(|props| props.child(key)).and_then(Child::props);
            let retain = resolve(child, value);
            resolve_nulls(child, value, nulls);
            retain
        }),
        Value::Array(items) => {
            let item = props.and_then(Props::item);
            for value in items {
                resolve(item, value);
                resolve_nulls(item, value, nulls);
            }
        }
        _ => {}
    }
}
