//! Encodes scalar values.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;

use super::put;
use crate::schema::Shape;
use crate::{duration, time};

/// A scalar value, or none.
#[derive(Debug, Clone, Copy)]
pub(super) enum Scalar<'a> {
    Unset,
    Bool(bool),
    Int(i64),
    Float(f64),
    Str(&'a str),
}

// === impl Scalar ===

impl<'a> Scalar<'a> {
    /// Appends the contents of the type's message. For a type without a message, appends field `number`.
    pub(super) fn put(self, shape: &Shape, number: u32, out: &mut Vec<u8>) {
        match shape {
            Shape::Bool => put::integer(out, number, matches!(self, Self::Bool(true)).into()),
            Shape::Int32 | Shape::Int64 => put::integer(out, number, self.as_i64()),
            Shape::Double => put::double(out, number, self.as_f64()),
            Shape::String => put::bytes(out, number, self.as_str().as_bytes()),
            Shape::Bytes => put::bytes(out, number, &STANDARD.decode(self.as_str()).unwrap_or_default()),
            Shape::Time => put_timestamp(out, time::parse(self.as_str()).ok(), |_| 0),
            Shape::MicroTime => put_timestamp(out, time::parse_micro(self.as_str()).ok(), |at| {
                at.subsec_nanosecond().rem_euclid(1_000_000_000) / 1_000 * 1_000
            }),
            Shape::Duration => put::integer(out, 1, duration::parse(self.as_str()).unwrap_or_default()),
            Shape::Quantity => {
                let text = if let Self::Str(text) = self { text } else { "0" };
                put::bytes(out, 1, text.as_bytes());
            }
            Shape::IntOrString => {
                put::integer(out, 1, matches!(self, Self::Str(_)).into());
                put::integer(out, 2, self.as_i64());
                put::bytes(out, 3, self.as_str().as_bytes());
            }
            // Their messages are empty when unset.
            Shape::Any | Shape::Free | Shape::List { .. } | Shape::Map { .. } | Shape::Object(_) | Shape::AnyOf(_) => {}
        }
    }

    fn as_i64(self) -> i64 {
        if let Self::Int(number) = self { number } else { 0 }
    }

    fn as_f64(self) -> f64 {
        match self {
            Self::Int(number) => number as f64,
            Self::Float(number) => number,
            _ => 0.0,
        }
    }

    fn as_str(self) -> &'a str {
        if let Self::Str(text) = self { text } else { "" }
    }
}

/// Appends the seconds and the result of `nanoseconds`. An unset time is an empty message.
fn put_timestamp(out: &mut Vec<u8>, at: Option<Timestamp>, nanoseconds: impl FnOnce(Timestamp) -> i32) {
    if let Some(at) = at.filter(|at| !time::is_zero(*at)) {
        put::integer(out, 1, at.as_nanosecond().div_euclid(1_000_000_000) as i64);
        put::integer(out, 2, nanoseconds(at).into());
    }
}
