//! Merges a configuration into an object without a field manager, for mutating admission policies.

use serde_json::Value;

use super::check::{misfits, told};
use super::merge::merge;
use super::set::Element;
use super::typed::{Form, Typed};
use crate::schema::{Schema, Shape, TypeId};

/// Why a configuration was not put over an object, in the words of Kubernetes.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Unfit {
    /// It does not fit its type: what, and why.
    #[error("failed to convert patch object to typed object: {}", told(.0))]
    Misfit(Vec<String>),
    /// It names parts of what is owned as a whole: by these paths.
    #[error("invalid ApplyConfiguration: may not mutate atomic arrays, maps or structs: {}", .0.join(", "))]
    Atomic(Vec<String>),
}

/// `object` with everything that `config` says, merged as server-side apply does. Its managers stay as they are.
///
/// A list, map or object that is owned as a whole is refused, because what `config` does not name of it would be lost.
pub fn overlay(schema: &Schema, ty: TypeId, object: &Value, config: &Value) -> Result<Value, Unfit> {
    let ty = Typed::new(schema, ty);
    let misfits = misfits(ty, config);
    if !misfits.is_empty() {
        return Err(Unfit::Misfit(misfits));
    }
    let mut atomic = Vec::new();
    find_atomic(ty, config, "", &mut atomic);
    if !atomic.is_empty() {
        return Err(Unfit::Atomic(atomic));
    }
    Ok(merge(ty, Some(object), Some(config)).unwrap_or_default())
}

/// The lists, maps and objects in `value` that are owned as a whole.
fn find_atomic(ty: Typed<'_>, value: &Value, path: &str, found: &mut Vec<String>) {
    let is_whole = matches!(ty.form(), Form::Whole);
    match value {
        Value::Object(fields) => {
            if is_whole {
                found.push(path.to_owned());
            }
            // Keys of a map are no fields, and nobody looks below them.
            for (name, value) in fields.iter().filter(|(name, _)| ty.declares(name)) {
                if let Some(child) = ty.child(name) {
                    find_atomic(child, value, &format!("{path}{}", Element::field(name)), found);
                }
            }
        }
        Value::Array(items) => {
            if is_whole || matches!(ty.shape(), Shape::Free) {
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
