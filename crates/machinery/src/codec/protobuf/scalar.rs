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
    Whole(i64),
    Real(f64),
    Text(&'a str),
}

// === impl Scalar ===

impl<'a> Scalar<'a> {
    /// Appends the contents of the type's message. For a type without a message, appends field `number`.
    pub(super) fn put(self, shape: &Shape, number: u32, out: &mut Vec<u8>) {
        match shape {
            Shape::Bool => put::integer(out, number, matches!(self, Self::Bool(true)).into()),
            Shape::Int32 | Shape::Int64 => put::integer(out, number, self.whole()),
            Shape::Double => put::double(out, number, self.real()),
            Shape::String => put::bytes(out, number, self.text().as_bytes()),
            Shape::Bytes => put::bytes(out, number, &STANDARD.decode(self.text()).unwrap_or_default()),
            Shape::Time => instant(out, time::parse(self.text()).ok(), |_| 0),
            Shape::MicroTime => instant(out, time::parse_micro(self.text()).ok(), |at| {
                at.subsec_nanosecond().rem_euclid(1_000_000_000) / 1_000 * 1_000
            }),
            Shape::Duration => put::integer(out, 1, duration::parse(self.text()).unwrap_or_default()),
            Shape::Quantity => {
                let text = if let Self::Text(text) = self { text } else { "0" };
                put::bytes(out, 1, text.as_bytes());
            }
            Shape::IntOrString => {
                put::integer(out, 1, matches!(self, Self::Text(_)).into());
                put::integer(out, 2, self.whole());
                put::bytes(out, 3, self.text().as_bytes());
            }
            // Their messages are empty when unset.
            Shape::Any | Shape::Free | Shape::List { .. } | Shape::Map { .. } | Shape::Object(_) | Shape::AnyOf(_) => {}
        }
    }

    fn whole(self) -> i64 {
        if let Self::Whole(number) = self { number } else { 0 }
    }

    fn real(self) -> f64 {
        match self {
            Self::Whole(number) => number as f64,
            Self::Real(number) => number,
            _ => 0.0,
        }
    }

    fn text(self) -> &'a str {
        if let Self::Text(text) = self { text } else { "" }
    }
}

/// Appends the seconds and the result of `nanoseconds`. An unset time is an empty message.
fn instant(out: &mut Vec<u8>, at: Option<Timestamp>, nanoseconds: impl FnOnce(Timestamp) -> i32) {
    if let Some(at) = at.filter(|at| !time::is_zero(*at)) {
        put::integer(out, 1, at.as_nanosecond().div_euclid(1_000_000_000) as i64);
        put::integer(out, 2, nanoseconds(at).into());
    }
}
