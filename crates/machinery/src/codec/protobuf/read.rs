//! Decodes protobuf. Unset fields are absent and empty ones are empty; the schema's decoder normalizes them.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use serde_json::{Map, Number, Value};

use super::wire::{Wire, decode_error, fields, read_bytes_field, read_int_field, varint};
use super::{MAGIC, MAX_MESSAGE_DEPTH};
use crate::codec::json;
use crate::schema::{Object, Schema, Shape, TypeId};
use crate::{Error, time, tree};

/// The envelope of an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unknown<'a> {
    /// For example `apps/v1`.
    pub api_version: String,
    /// For example `Deployment`.
    pub kind: String,
    /// The object's own message.
    pub raw: &'a [u8],
}

/// Decodes a body's envelope.
pub fn decode_envelope(body: &[u8]) -> Result<Unknown<'_>, Error> {
    let rest = body.strip_prefix(MAGIC).ok_or_else(|| {
        Error::Protobuf(
            "provided data does not appear to be a protobuf message, expected prefix [107 56 115 0]".to_owned(),
        )
    })?;
    let mut unknown = Unknown { api_version: String::new(), kind: String::new(), raw: &[] };
    for field in fields(rest) {
        match field? {
            (1, Wire::Bytes(meta)) => {
                for field in fields(meta) {
                    match field? {
                        (1, Wire::Bytes(bytes)) => unknown.api_version = decode_string(bytes)?,
                        (2, Wire::Bytes(bytes)) => unknown.kind = decode_string(bytes)?,
                        _ => {}
                    }
                }
            }
            (2, Wire::Bytes(raw)) => unknown.raw = raw,
            _ => {}
        }
    }
    Ok(unknown)
}

/// Decodes a message of the given type.
pub fn decode(schema: &Schema, ty: TypeId, message: &[u8]) -> Result<Value, Error> {
    Reader { schema }.message(ty, message, 0)
}

struct Reader<'a> {
    schema: &'a Schema,
}

// === impl Reader ===

impl Reader<'_> {
    /// Decodes a value that has its own message.
    fn message(&self, ty: TypeId, message: &[u8], depth: usize) -> Result<Value, Error> {
        if depth > MAX_MESSAGE_DEPTH {
            return Err(decode_error("exceeded max depth"));
        }
        match self.schema.shape(ty) {
            Shape::Object(object) => {
                let mut map = Map::new();
                self.object(object, &[], message, depth, &mut map)?;
                Ok(Value::Object(map))
            }
            Shape::Time | Shape::MicroTime => self.timestamp(ty, message),
            Shape::Duration => {
                let nanos = read_int_field(message, 1)?;
                Ok(Value::String(format!("{nanos}ns")))
            }
            Shape::Quantity => Ok(Value::String(decode_string(read_bytes_field(message, 1)?.unwrap_or_default())?)),
            Shape::IntOrString => match read_int_field(message, 1)? {
                0 => Ok(read_int_field(message, 2)?.into()),
                _ => Ok(Value::String(decode_string(read_bytes_field(message, 3)?.unwrap_or_default())?)),
            },
            Shape::Any | Shape::Free => match read_bytes_field(message, 1)? {
                Some(raw) if !raw.is_empty() => match json::parse(raw)? {
                    parsed if parsed.too_deep => Err(decode_error("exceeded max depth")),
                    parsed => Ok(parsed.value),
                },
                _ => Ok(Value::Null),
            },
            // Where a message is required, a list is wrapped in one that holds its items.
            Shape::List { .. } => {
                let mut list = Value::Null;
                for field in fields(message) {
                    if let (1, wire) = field? {
                        self.merge_field(ty, wire, depth + 1, &mut list)?;
                    }
                }
                Ok(list)
            }
            Shape::AnyOf(types) => self.any_of(types, message, depth),
            Shape::Map { .. } => {
                let mut map = Value::Null;
                for field in fields(message) {
                    if let (1, wire) = field? {
                        self.merge_field(ty, wire, depth + 1, &mut map)?;
                    }
                }
                Ok(map)
            }
            Shape::Bool | Shape::Int32 | Shape::Int64 | Shape::Double | Shape::String | Shape::Bytes => {
                Err(decode_error("expected a scalar, found a message"))
            }
        }
    }

    /// Decodes an object's message. `enclosing` holds the numbers of the enclosing messages that are inlined into the
    /// same JSON object.
    fn object(
        &self,
        object: &Object,
        enclosing: &[u32],
        message: &[u8],
        depth: usize,
        out: &mut Map<String, Value>,
    ) -> Result<(), Error> {
        if depth > MAX_MESSAGE_DEPTH {
            return Err(decode_error("exceeded max depth"));
        }
        for field in fields(message) {
            let (tag, wire) = field?;
            let direct =
                object.fields.iter().find(|field| field.proto_number == tag && field.proto_embedded == enclosing);
            if let Some(field) = direct {
                let value = out.entry(field.name.to_string()).or_insert(Value::Null);
                self.merge_field(field.ty, wire, depth + 1, value)?;
                continue;
            }
            let mut inner = enclosing.to_vec();
            inner.push(tag);
            let embedded = object.fields.iter().any(|field| field.proto_embedded.starts_with(&inner));
            if let (true, Wire::Bytes(message)) = (embedded, wire) {
                self.object(object, &inner, message, depth + 1, out)?;
            }
        }
        Ok(())
    }

    /// Merges one occurrence of a field. Lists, maps and objects are extended, and other values are replaced.
    fn merge_field(&self, ty: TypeId, wire: Wire<'_>, depth: usize, into: &mut Value) -> Result<(), Error> {
        match self.schema.shape(ty) {
            Shape::List { of, .. } => match (self.schema.shape(*of), wire) {
                // Packed encoding, as other languages write it.
                (Shape::Bool | Shape::Int32 | Shape::Int64, Wire::Bytes(mut rest)) => {
                    while !rest.is_empty() {
                        tree::push(into, self.value(*of, Wire::Varint(varint(&mut rest)?), depth)?);
                    }
                }
                _ => tree::push(into, self.value(*of, wire, depth)?),
            },
            Shape::Object(object) => match (into, wire) {
                (Value::Object(existing), Wire::Bytes(message)) => {
                    self.object(object, &[], message, depth, existing)?
                }
                (into, _) => *into = self.value(ty, wire, depth)?,
            },
            Shape::Map { of, .. } => {
                let Wire::Bytes(entry) = wire else { return Err(decode_error("map entry is not a message")) };
                let key = decode_string(read_bytes_field(entry, 1)?.unwrap_or_default())?;
                let mut value = crate::schema::zero::zero(self.schema, *of);
                for field in fields(entry) {
                    if let (2, wire) = field? {
                        value = self.value(*of, wire, depth)?;
                    }
                }
                match into {
                    Value::Object(map) => _ = map.insert(key, value),
                    other => *other = Value::Object(Map::from_iter([(key, value)])),
                }
            }
            _ => *into = self.value(ty, wire, depth)?,
        }
        Ok(())
    }

    fn value(&self, ty: TypeId, wire: Wire<'_>, depth: usize) -> Result<Value, Error> {
        match (self.schema.shape(ty), wire) {
            (Shape::Bool, Wire::Varint(number)) => Ok(Value::Bool(number != 0)),
            (Shape::Int32 | Shape::Int64, Wire::Varint(number)) => Ok(number.cast_signed().into()),
            (Shape::Double, Wire::Fixed64(bits)) => {
                Ok(Number::from_f64(f64::from_bits(bits)).map_or(Value::Null, Value::Number))
            }
            (Shape::Double, Wire::Fixed32(bits)) => {
                Ok(Number::from_f64(f32::from_bits(bits).into()).map_or(Value::Null, Value::Number))
            }
            (Shape::String, Wire::Bytes(bytes)) => decode_string(bytes).map(Value::String),
            (Shape::Bytes, Wire::Bytes(bytes)) => Ok(Value::String(STANDARD.encode(bytes))),
            (_, Wire::Bytes(message)) => self.message(ty, message, depth),
            _ => Err(decode_error("wrong wire type for field")),
        }
    }

    /// Decodes seconds and nanoseconds. An empty message is an unset time.
    fn timestamp(&self, ty: TypeId, message: &[u8]) -> Result<Value, Error> {
        if message.is_empty() {
            return Ok(Value::Null);
        }
        let (seconds, nanos) = (read_int_field(message, 1)?, read_int_field(message, 2)?);
        let nanos = i32::try_from(nanos).map_err(|_| decode_error("invalid timestamp"))?;
        let at = Timestamp::new(seconds, nanos).map_err(|_| decode_error("invalid timestamp"))?;
        if time::is_zero(at) {
            return Ok(Value::Null);
        }
        let micro = matches!(self.schema.shape(ty), Shape::MicroTime);
        Ok(Value::String(if micro { time::format_micro(at) } else { time::format(at) }))
    }

    /// Decodes `JSONSchemaPropsOrBool` and similar types. Each is decoded once, since trying twice at every level takes
    /// exponential time. A schema also sets the `allows` field.
    fn any_of(&self, types: &[TypeId], message: &[u8], depth: usize) -> Result<Value, Error> {
        let mut out = Value::Null;
        for field in fields(message) {
            let (number, wire) = field?;
            let Some((_, ty)) = (1..).zip(types).find(|(candidate, _)| *candidate == number) else { continue };
            let is_allows_field = !out.is_null() && matches!(self.schema.shape(*ty), Shape::Bool);
            if !is_allows_field {
                self.merge_field(*ty, wire, depth + 1, &mut out)?;
            }
        }
        Ok(out)
    }
}

fn decode_string(bytes: &[u8]) -> Result<String, Error> {
    Ok(String::from_utf8_lossy(bytes).into_owned())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::schema::{Field, Presence, SchemaBuilder, Type};

    proptest! {
        #[test]
        fn decoding_never_panics(body in proptest::collection::vec(any::<u8>(), 0..200)) {
            let mut builder = SchemaBuilder::default();
            let item = builder.reserve("x", "x");
            let list = builder.add(Type { name: "".into(), go: "".into(), shape: Shape::List { of: item, kind: Default::default() }, defaults: None });
            let field = |name: &str, ty, number| Field {
                name: name.into(), ty, required: false, presence: Presence::OmitNil, default: None, enum_values: Vec::new(),
                atomic: None, patch_strategy: Default::default(), patch_merge_key: None, proto_number: number,
                embedded: "".into(), proto_embedded: Vec::new(),
            };
            builder.define(item, Shape::Object(Object::new(vec![field("a", list, 1), field("b", item, 2)])));
            let schema = builder.build();
            let _ = decode(&schema, item, &body);
            let _ = decode_envelope(&[MAGIC, &body].concat());
        }
    }

    /// A message of one field.
    fn field(number: u8, content: &[u8]) -> Vec<u8> {
        let (mut length, mut out) = (content.len(), vec![number << 3 | 2]);
        while length > 0x7f {
            out.push((length & 0x7f) as u8 | 0x80);
            length >>= 7;
        }
        out.push(length as u8);
        [&out, content].concat()
    }

    /// Like `JSONSchemaProps`, whose items are one schema or a list.
    #[test]
    fn nested_unions_are_decoded_in_linear_time() {
        let mut builder = SchemaBuilder::default();
        let unnamed = |shape| Type { name: "".into(), go: "".into(), shape, defaults: None };
        let item = builder.reserve("x", "x");
        let list = builder.add(unnamed(Shape::List { of: item, kind: Default::default() }));
        let any_of = builder.add(unnamed(Shape::AnyOf(vec![item, list])));
        let items = Field {
            name: "items".into(),
            ty: any_of,
            required: false,
            presence: Presence::OmitNil,
            default: None,
            enum_values: Vec::new(),
            atomic: None,
            patch_strategy: Default::default(),
            patch_merge_key: None,
            proto_number: 1,
            embedded: "".into(),
            proto_embedded: Vec::new(),
        };
        builder.define(item, Shape::Object(Object::new(vec![items])));
        let schema = builder.build();
        let message = field(1, &[field(2, b""), field(2, &field(1, &field(1, b"")))].concat());
        let decoded = decode(&schema, item, &message).unwrap();
        assert_eq!(decoded, serde_json::json!({"items": [{}, {"items": {}}]}));
        let mut malformed = b"\x0f".to_vec();
        for _ in 0..40 {
            malformed = field(1, &field(1, &malformed));
        }
        assert_eq!(decode(&schema, item, &malformed).unwrap_err().to_string(), "proto: illegal wireType 7");
    }

    #[test]
    fn decodes_an_envelope() {
        let body = b"k8s\0\n\t\n\x02v1\x12\x03Pod\x12\x02\n\0";
        assert_eq!(
            decode_envelope(body).unwrap(),
            Unknown { api_version: "v1".to_owned(), kind: "Pod".to_owned(), raw: b"\n\0" }
        );
        assert!(decode_envelope(b"{}").unwrap_err().to_string().starts_with("provided data does not appear"));
        assert_eq!(decode_envelope(b"k8s\0\n\x7f").unwrap_err().to_string(), "proto: unexpected EOF");
    }
}
