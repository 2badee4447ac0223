//! Numbers in custom resources, in the form that Go's JSON encoder gives them.

use serde_json::Value;

/// 2^63, the first magnitude that does not fit an `i64`.
const INTEGER_LIMIT: f64 = 9_223_372_036_854_775_808.0;

/// Replaces each whole float with an integer. Go clients cannot decode `10.0` into an integer field, so a single such
/// object would make their list requests fail.
pub fn canonicalize(value: &mut Value) {
    match value {
        Value::Number(number) if number.is_f64() => {
            if let Some(whole) = number.as_f64().filter(|float| float.fract() == 0.0 && float.abs() < INTEGER_LIMIT) {
                *number = (whole as i64).into();
            }
        }
        Value::Array(items) => items.iter_mut().for_each(canonicalize),
        Value::Object(fields) => fields.values_mut().for_each(canonicalize),
        _ => {}
    }
}
