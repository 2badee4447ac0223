//! Equality and ordering.

use std::cmp::Ordering;

use super::Value;
use crate::error::Error;

impl Value {
    /// Whether the values are equal. Numbers compare by value across types. Values of different kinds are unequal
    /// rather than an error.
    #[must_use]
    pub fn equals(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Null, Self::Null) => true,
            (Self::Bool(a), Self::Bool(b)) => a == b,
            (Self::String(a), Self::String(b)) => a == b,
            (Self::Bytes(a), Self::Bytes(b)) => a == b,
            (Self::Duration(a), Self::Duration(b)) => a == b,
            (Self::Timestamp(a), Self::Timestamp(b)) => a == b,
            (Self::List(a), Self::List(b)) => a.equals(b),
            (Self::Map(a), Self::Map(b)) => a.equals(b),
            (Self::Optional(a), Self::Optional(b)) => match (a, b) {
                (Some(a), Some(b)) => a.equals(b),
                (a, b) => a.is_none() && b.is_none(),
            },
            (Self::Type(a), Self::Type(b)) => a.name() == b.name(),
            (Self::Opaque(a), Self::Opaque(b)) => a.type_name() == b.type_name() && a.equals(b.as_ref()),
            (a, b) => compare_numbers(a, b) == Some(Some(Ordering::Equal)),
        }
    }

    /// Orders two values.
    pub fn compare(&self, other: &Self) -> Result<Ordering, Error> {
        match (self, other) {
            (Self::Bool(a), Self::Bool(b)) => Ok(a.cmp(b)),
            (Self::String(a), Self::String(b)) => Ok(a.cmp(b)),
            (Self::Bytes(a), Self::Bytes(b)) => Ok(a.cmp(b)),
            (Self::Duration(a), Self::Duration(b)) => Ok(a.cmp(b)),
            (Self::Timestamp(a), Self::Timestamp(b)) => Ok(a.cmp(b)),
            (a, b) => match compare_numbers(a, b) {
                Some(Some(ordering)) => Ok(ordering),
                Some(None) => Err(Error::evaluate("NaN values cannot be ordered")),
                None => Err(Error::no_such_overload()),
            },
        }
    }
}

/// Compares two numbers. Returns `None` if either is not numeric, and `Some(None)` if either is NaN.
fn compare_numbers(a: &Value, b: &Value) -> Option<Option<Ordering>> {
    let as_integer = |value: &Value| match value {
        Value::Int(value) => Some(i128::from(*value)),
        Value::Uint(value) => Some(i128::from(*value)),
        _ => None,
    };
    Some(match (a, b) {
        (Value::Double(a), Value::Double(b)) => a.partial_cmp(b),
        (Value::Double(a), b) => a.partial_cmp(&(as_integer(b)? as f64)),
        (a, Value::Double(b)) => (as_integer(a)? as f64).partial_cmp(b),
        (a, b) => Some(as_integer(a)?.cmp(&as_integer(b)?)),
    })
}
