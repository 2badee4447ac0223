//! Makes the kinds' rules compare quantities by their amounts.
//!
//! `1Gi` and `1073741824` are stored as they were written, but upstream's `Semantic.DeepEqual` finds them equal. An update
//! from one to the other therefore gets no new generation, and is allowed in an immutable field. The rules compare
//! JSON, so they are given an old object that uses the new object's notation.

use std::borrow::Cow;

use serde_json::Value;
use trireme_kinds::Kind;
use trireme_machinery::quantity::Quantity;
use trireme_machinery::schema::{Schema, Shape, TypeId};

/// Returns `old`, with the notation of `new` for each quantity whose amount the update keeps.
///
/// The rules also copy from the old object whatever the write must not change, such as the spec in a write to the status.
/// Those parts keep their notation.
pub(super) fn aligned<'a>(kind: &Kind, subresource: &str, old: &'a Value, new: &Value) -> Cow<'a, Value> {
    let mut aligned = Cow::Borrowed(old);
    // A custom resource's schema has no quantities, only strings.
    if kind.custom.is_some() || !matches!(subresource, "" | "resize") {
        return aligned;
    }

    for (name, old_field) in old.as_object().into_iter().flatten() {
        if name != "metadata"
            && name != "status"
            && *old_field != new[name]
            && let Some(ty) = kind.schema.child(kind.ty, name)
            && let Some(rewritten) = rewrite(&kind.schema, ty, old_field, &new[name])
        {
            aligned.to_mut()[name] = rewritten;
        }
    }
    aligned
}

/// Returns a copy of `old` in the notation of `new`, or `None` if no notation differs.
fn rewrite(schema: &Schema, ty: TypeId, old: &Value, new: &Value) -> Option<Value> {
    let mut copy = None;
    match (old, new) {
        (Value::String(old_text), Value::String(new_text)) => {
            if matches!(schema.shape(ty), Shape::Quantity) && old_text != new_text && is_same_amount(old_text, new_text)
            {
                copy = Some(new.clone());
            }
        }
        (Value::Object(old_fields), Value::Object(_)) => {
            for (name, old_field) in old_fields {
                if let Some(field_type) = schema.child(ty, name)
                    && let Some(rewritten) = rewrite(schema, field_type, old_field, &new[name])
                {
                    copy.get_or_insert_with(|| old.clone())[name] = rewritten;
                }
            }
        }
        (Value::Array(old_items), Value::Array(new_items)) => {
            let item_type = schema.item(ty)?;
            for (index, (old_item, new_item)) in old_items.iter().zip(new_items).enumerate() {
                if let Some(rewritten) = rewrite(schema, item_type, old_item, new_item) {
                    copy.get_or_insert_with(|| old.clone())[index] = rewritten;
                }
            }
        }
        _ => {}
    }
    copy
}

fn is_same_amount(a: &str, b: &str) -> bool {
    matches!((Quantity::parse(a), Quantity::parse(b)), (Ok(a), Ok(b)) if a == b)
}
