//! Decodes objects as Go's `encoding/json` and the API server's serializer do.
//!
//! [`normalise`] turns a request body into what kube-apiserver would encode after decoding it: unknown fields and nulls
//! are dropped, empty values appear exactly where Go's encoder writes them, and quantities and times are canonical. A
//! value that does not fit the schema is rejected with Go's message. [`decode_merged`] does the same for an object
//! built in code.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Number, Value};

use super::zero::{fill_always_present, is_omitted, zero};
use super::{Field, Object, Schema, Shape, TypeId};
use crate::codec::StrictError;
use crate::{Error, duration, time};

/// How unknown fields are handled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Strictness {
    /// They are dropped silently.
    Ignore,
    /// They are dropped and reported.
    Report,
}

/// A value that does not match the schema, with the message of Go's decoder.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct DecodeError(pub String);

/// The maximum number of strict decoding errors to report.
const MAX_STRICT_ERRORS: usize = 100;

/// Decodes a value. With [`Strictness::Report`], also returns the dropped fields as `unknown field "spec.foo"`.
pub fn normalise(
    schema: &Schema,
    ty: TypeId,
    value: Value,
    strictness: Strictness,
) -> Result<(Value, Vec<StrictError>), DecodeError> {
    decode_with(schema, ty, value, strictness, false)
}

/// Decodes an object assembled from decoded parts, such as the result of a strategic merge patch. Kubernetes uses its
/// converter rather than its decoder for these, so the error messages differ.
pub fn decode_merged(
    schema: &Schema,
    ty: TypeId,
    value: Value,
    strictness: Strictness,
) -> Result<(Value, Vec<StrictError>), DecodeError> {
    decode_with(schema, ty, value, strictness, true)
}

fn decode_with(
    schema: &Schema,
    ty: TypeId,
    value: Value,
    strictness: Strictness,
    is_restoring: bool,
) -> Result<(Value, Vec<StrictError>), DecodeError> {
    let mut decoder = Decoder {
        schema,
        is_restoring,
        report_unknown: strictness == Strictness::Report,
        strict_errors: Vec::new(),
        first_error: None,
        path: Vec::new(),
        context: Vec::new(),
    };
    let value = decoder.value(ty, value)?;
    match decoder.first_error {
        Some(error) => Err(error),
        None => Ok((value, decoder.strict_errors)),
    }
}

/// One step of the decoder's current path.
enum Step<'a> {
    Field(&'a str),
    Key(String),
    Index(usize),
}

/// A field that the decoder has entered, and the type that declares it.
struct Frame<'a> {
    owner: TypeId,
    field: &'a Field,
}

struct Decoder<'a> {
    schema: &'a Schema,
    /// Whether the value was assembled rather than parsed.
    is_restoring: bool,
    report_unknown: bool,
    strict_errors: Vec<StrictError>,
    /// Go continues after a type error, and reports the first.
    first_error: Option<DecodeError>,
    path: Vec<Step<'a>>,
    context: Vec<Frame<'a>>,
}

impl<'a> Decoder<'a> {
    /// An `Err` aborts decoding, like an error from one of Go's custom decoders.
    fn value(&mut self, ty: TypeId, value: Value) -> Result<Value, DecodeError> {
        let schema = self.schema;
        let go_kind = go_kind(&value);
        let decoded = match (schema.shape(ty), value) {
            (Shape::Any | Shape::Free, value) => return Ok(value),
            (Shape::Quantity, value) => return quantity(value),
            (Shape::Time, value) => return self.time(value, time::canonical),
            (Shape::MicroTime, value) => return self.time(value, time::canonical_micro),
            (Shape::Duration, value) => return self.duration(value),
            (Shape::IntOrString, value) => return self.int_or_string(value),
            (Shape::AnyOf(types), value) => {
                return match types.iter().find(|t| schema.accepts(**t, &value)) {
                    Some(ty) => self.value(*ty, value),
                    // For a one-or-many type, Go's decoder silently treats anything else as unset.
                    None if types.iter().any(|t| matches!(schema.shape(*t), Shape::List { .. })) => Ok(Value::Null),
                    None => Err(self.mismatch(&kind_of(&value), &schema.get(ty).go)),
                };
            }
            (_, Value::Null) => return Ok(zero(schema, ty)),
            (Shape::Bool, Value::Bool(b)) => Ok(Value::Bool(b)),
            (Shape::String, Value::String(s)) => Ok(Value::String(s)),
            (Shape::Bytes, Value::String(s)) => match STANDARD.decode(s.replace(['\r', '\n'], "")) {
                Ok(bytes) => Ok(Value::String(STANDARD.encode(bytes))),
                Err(_) => {
                    let at = illegal_base64_offset(&s);
                    self.save_error(DecodeError(format!("illegal base64 data at input byte {at}")));
                    return Ok(Value::Null);
                }
            },
            (Shape::Int32, Value::Number(n)) if n.as_i64().is_some_and(|n| i32::try_from(n).is_ok()) => {
                Ok(Value::Number(n))
            }
            (Shape::Int64, Value::Number(n)) if n.is_i64() => Ok(Value::Number(n)),
            (Shape::Int32 | Shape::Int64, Value::Number(n)) => match normalize_float(n.clone()) {
                integer if self.is_restoring && integer.is_i64() => Ok(Value::Number(integer)),
                _ => Err(format!("number {n}")),
            },
            (Shape::Double, Value::Number(n)) => Ok(Value::Number(normalize_float(n))),
            (Shape::List { of, .. }, Value::Array(items)) => return self.list(*of, items),
            (Shape::Map { of, .. }, Value::Object(map)) => return self.map(*of, map),
            (Shape::Object(object), Value::Object(map)) => return self.object(ty, object, map),
            (_, other) => Err(kind_of(&other)),
        };
        Ok(match decoded {
            Ok(value) => value,
            Err(_) if self.is_restoring => {
                return Err(DecodeError(restore_error(schema.shape(ty), go_kind, &schema.get(ty).go)));
            }
            Err(found) => {
                let error = self.mismatch(&found, &schema.get(ty).go);
                self.save_error(error);
                Value::Null
            }
        })
    }

    fn list(&mut self, item_type: TypeId, mut items: Vec<Value>) -> Result<Value, DecodeError> {
        for (i, item) in items.iter_mut().enumerate() {
            self.path.push(Step::Index(i));
            *item = self.value(item_type, item.take())?;
            self.path.pop();
        }
        Ok(Value::Array(items))
    }

    fn map(&mut self, value_type: TypeId, mut map: Map<String, Value>) -> Result<Value, DecodeError> {
        for (key, value) in &mut map {
            if self.is_decoded(value_type, value) {
                continue;
            }
            self.path.push(Step::Key(key.clone()));
            *value = self.value(value_type, value.take())?;
            self.path.pop();
        }
        Ok(Value::Object(map))
    }

    fn object(&mut self, ty: TypeId, object: &'a Object, mut map: Map<String, Value>) -> Result<Value, DecodeError> {
        // Few objects have a field to drop, and `retain` is slower than this loop.
        let mut dropped = Vec::new();
        for (key, value) in &mut map {
            let is_kept = match object.field(key) {
                Some(field) => self.field(ty, field, value)?,
                None if object.rest.is_some() => true,
                None => {
                    self.record_unknown(key);
                    false
                }
            };
            if !is_kept {
                dropped.push(key.clone());
            }
        }
        for key in dropped {
            map.remove(&key);
        }

        fill_always_present(self.schema, object, &mut map);
        Ok(Value::Object(map))
    }

    /// Decodes the value of a field in place. Returns whether the object keeps it.
    fn field(&mut self, owner: TypeId, field: &'a Field, value: &mut Value) -> Result<bool, DecodeError> {
        if value.is_null() {
            return Ok(false);
        }
        if !self.is_decoded(field.ty, value) {
            self.context.push(Frame { owner, field });
            self.path.push(Step::Field(&field.name));
            *value = self.value(field.ty, value.take())?;
            self.path.pop();
            self.context.pop();
        }
        Ok(!is_omitted(field, value))
    }

    /// Whether the value is one of the common scalars that decoding leaves as they are.
    fn is_decoded(&self, ty: TypeId, value: &Value) -> bool {
        matches!((self.schema.shape(ty), value), (Shape::String, Value::String(_)) | (Shape::Bool, Value::Bool(_)))
    }

    fn time(&mut self, value: Value, canonical: fn(&str) -> Result<String, Error>) -> Result<Value, DecodeError> {
        match value {
            Value::Null => Ok(Value::Null),
            Value::String(text) => canonical(&text).map(Value::String).map_err(to_decode_error),
            other => Err(self.mismatch(&kind_of(&other), "string")),
        }
    }

    fn duration(&mut self, value: Value) -> Result<Value, DecodeError> {
        match value {
            Value::String(text) => duration::canonical(&text).map(Value::String).map_err(to_decode_error),
            Value::Null => Ok(Value::from("0s")),
            other => Err(self.mismatch(&kind_of(&other), "string")),
        }
    }

    fn int_or_string(&mut self, value: Value) -> Result<Value, DecodeError> {
        match value {
            Value::Null => Ok(Value::from(0)),
            Value::String(text) => Ok(Value::String(text)),
            Value::Number(n) if n.as_i64().is_some_and(|n| i32::try_from(n).is_ok()) => Ok(Value::Number(n)),
            Value::Number(n) => Err(self.mismatch(&format!("number {n}"), "int32")),
            other => Err(self.mismatch(&kind_of(&other), "int32")),
        }
    }

    /// A type error at the current path.
    fn mismatch(&self, found: &str, expected: &str) -> DecodeError {
        let Some(last) = self.context.last().filter(|_| !self.is_restoring) else {
            return DecodeError(format!("json: cannot unmarshal {found} into Go value of type {expected}"));
        };
        let owner = &self.schema.get(last.owner).go;
        let owner = owner.rsplit_once('.').map_or(&**owner, |(_, name)| name);
        let mut fields = String::new();
        for frame in &self.context {
            for name in [&*frame.field.embedded, &*frame.field.name] {
                if !name.is_empty() {
                    fields.push('.');
                    fields.push_str(name);
                }
            }
        }
        DecodeError(format!("json: cannot unmarshal {found} into Go struct field {owner}{fields} of type {expected}"))
    }

    fn save_error(&mut self, error: DecodeError) {
        self.first_error.get_or_insert(error);
    }

    fn record_unknown(&mut self, key: &str) {
        if !self.report_unknown || self.strict_errors.len() >= MAX_STRICT_ERRORS {
            return;
        }
        let mut path = String::new();
        for step in &self.path {
            let key = match step {
                Step::Field(name) => name,
                Step::Key(key) => key.as_str(),
                Step::Index(i) => {
                    path.push_str(&format!("[{i}]"));
                    continue;
                }
            };
            if !path.is_empty() {
                path.push('.');
            }
            path.push_str(key);
        }
        if !path.is_empty() {
            path.push('.');
        }
        path.push_str(key);
        self.strict_errors.push(StrictError::UnknownField(path));
    }
}

fn to_decode_error(error: Error) -> DecodeError {
    DecodeError(error.to_string())
}

fn quantity(value: Value) -> Result<Value, DecodeError> {
    let text = match value {
        Value::Null => return Ok(Value::from("0")),
        Value::String(text) => text,
        other => other.to_string(),
    };
    match crate::quantity::Quantity::parse(text.trim()) {
        Ok(quantity) => Ok(Value::String(quantity.to_string())),
        Err(error) => Err(DecodeError(error.to_string())),
    }
}

/// Go writes a float that is a whole number without a point.
fn normalize_float(number: Number) -> Number {
    match number.as_f64() {
        Some(f) if number.is_f64() && f.fract() == 0.0 && f.abs() < 9e15 => Number::from(f as i64),
        _ => number,
    }
}

/// The offset at which Go's base64 decoder fails.
fn illegal_base64_offset(text: &str) -> usize {
    let (mut digits, mut last) = (0usize, 0usize);
    for (at, byte) in text.bytes().enumerate() {
        match byte {
            b'\r' | b'\n' => continue,
            b'A'..=b'Z' | b'a'..=b'z' | b'0'..=b'9' | b'+' | b'/' => digits += 1,
            b'=' => {
                // Padding is allowed only as the third and fourth digit, and nothing may follow it.
                let quantum = digits % 4;
                if quantum < 2 {
                    return at;
                }
                let rest: Vec<(usize, u8)> =
                    text.bytes().enumerate().skip(at + 1).filter(|(_, b)| !matches!(b, b'\r' | b'\n')).collect();
                return match (quantum, rest.as_slice()) {
                    (2, []) => text.len(),
                    (2, [(_, b'='), (extra, _), ..]) | (3, [(extra, _), ..]) => *extra,
                    (2, [(at, other), ..]) if *other != b'=' => *at,
                    _ => last,
                };
            }
            _ => return at,
        }
        last = at;
    }
    // The input ended inside a quantum; Go reports the quantum's start.
    text.len() - digits % 4
}

/// The name of a JSON value in Go's decoder errors.
fn kind_of(value: &Value) -> String {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "bool",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
    .to_owned()
}

/// Go's type name for a value decoded without a type.
fn go_kind(value: &Value) -> &'static str {
    match value {
        Value::Null => "invalid",
        Value::Bool(_) => "bool",
        Value::Number(n) if n.is_f64() => "float64",
        Value::Number(_) => "int64",
        Value::String(_) => "string",
        Value::Array(_) => "slice",
        Value::Object(_) => "map",
    }
}

/// The message of Kubernetes' converter for a value that does not match this shape.
fn restore_error(shape: &Shape, found: &str, expected: &str) -> String {
    let basic = match shape {
        Shape::List { .. } | Shape::Bytes => return format!("cannot restore slice from {found}"),
        Shape::Map { .. } => return format!("cannot restore map from {found}"),
        Shape::Object(_) => return format!("cannot restore struct from: {found}"),
        Shape::Bool => "bool",
        Shape::Int32 => "int32",
        Shape::Int64 => "int64",
        Shape::Double => "float64",
        _ => "string",
    };
    // Types that Go could convert, but that the converter rejects.
    let convertible = match found {
        "int64" => basic != "bool",
        "float64" => !matches!(basic, "bool" | "string"),
        _ => false,
    };
    if convertible { format!("cannot convert {found} to {expected}") } else { format!("unrecognized type: {basic}") }
}
