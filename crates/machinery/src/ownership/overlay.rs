//! Merges a configuration into an object without a field manager, for mutating admission policies.

use serde_json::Value;

use super::check::{format_violations, schema_violations};
use super::merge::merge;
use super::set::Element;
use super::typed::{Granularity, TypeRef};
use crate::schema::{Schema, Shape, TypeId};

/// Why a configuration could not be merged, with Kubernetes' messages.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OverlayError {
    /// A schema mismatch. Each entry is a path and a reason.
    #[error("failed to convert patch object to typed object: {}", format_violations(.0))]
    SchemaMismatch(Vec<String>),
    /// The configuration sets parts of the atomic values at these paths.
    #[error("invalid ApplyConfiguration: may not mutate atomic arrays, maps or structs: {}", .0.join(", "))]
    Atomic(Vec<String>),
}

/// Merges `config` into `object` as server-side apply does, without changing the managers.
///
/// Atomic lists, maps and objects are rejected, because the parts that `config` omits would be lost.
pub fn overlay(schema: &Schema, ty: TypeId, object: &Value, config: &Value) -> Result<Value, OverlayError> {
    let ty = TypeRef::new(schema, ty);
    let violations = schema_violations(ty, config);
    if !violations.is_empty() {
        return Err(OverlayError::SchemaMismatch(violations));
    }
    let mut atomic = Vec::new();
    find_atomic(ty, config, "", &mut atomic);
    if !atomic.is_empty() {
        return Err(OverlayError::Atomic(atomic));
    }
    Ok(merge(ty, Some(object), Some(config)).unwrap_or_default())
}

/// Collects the paths of the atomic lists, maps and objects in `value`.
fn find_atomic(ty: TypeRef<'_>, value: &Value, path: &str, found: &mut Vec<String>) {
    let is_atomic = matches!(ty.granularity(), Granularity::Atomic);
    match value {
        Value::Object(fields) => {
            if is_atomic {
                found.push(path.to_owned());
            }
            // Map keys are not fields, so their values are not searched.
            for (name, value) in fields.iter().filter(|(name, _)| ty.has_field(name)) {
                if let Some(child) = ty.child(name) {
                    find_atomic(child, value, &format!("{path}{}", Element::field(name)), found);
                }
            }
        }
        Value::Array(items) => {
            if is_atomic || matches!(ty.shape(), Shape::Free) {
                found.push(path.to_owned());
            }
            let Some(item_type) = ty.item() else { return };
            for (index, item) in items.iter().enumerate() {
                find_atomic(item_type, item, &format!("{path}{}", Element::Index(index)), found);
            }
        }
        _ => {}
    }
}
