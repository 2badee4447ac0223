//! Transcodes JSON text to a message in one pass, without building a tree.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use serde::Deserialize;
use serde::de::value::{BoolDeserializer, MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{self, DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use super::draft::{MessageBuilder, is_scalar};
use super::pieces::Chain;
use super::put;
use super::scalar::Scalar;
use crate::schema::{Object, Schema, Shape, TypeId};

/// Appends a value's message. Anything unreadable is treated as unset.
pub(super) fn write<'de>(
    draft: &mut MessageBuilder,
    schema: &Schema,
    ty: TypeId,
    from: impl Deserializer<'de>,
    out: &mut Vec<u8>,
) {
    let encoded = Transcoder { schema, draft: &mut *draft, number: 1, ty }.content(from);
    let message = encoded.ok().flatten().unwrap_or_else(|| {
        draft.slots.clear();
        draft.zero_content(schema, 1, ty)
    });
    draft.pieces.drain_into(message, out);
}

/// Transcodes one JSON value of a given type.
struct Transcoder<'a> {
    schema: &'a Schema,
    draft: &'a mut MessageBuilder,
    /// The field number to use if the type has no message: for a scalar, or the items of a list or map.
    number: u32,
    ty: TypeId,
}

// === impl Transcoder ===

impl Transcoder<'_> {
    /// Encodes the contents of the type's message, or else the value's plain fields. Returns `None` for an unset value:
    /// null, or one of the wrong type.
    fn content<'de, D: Deserializer<'de>>(self, from: D) -> Result<Option<Chain>, D::Error> {
        if !matches!(self.schema.shape(self.ty), Shape::Any | Shape::Free) {
            return from.deserialize_any(self);
        }
        // The JSON is copied verbatim.
        let json = Box::<RawValue>::deserialize(from)?;
        let is_set = json.get() != "null";
        Ok(is_set.then(|| self.draft.pieces.piece(|out| put::bytes(out, 1, json.get().as_bytes()))))
    }

    /// Encodes the field that holds the value's message.
    fn nested<'de, D: Deserializer<'de>>(self, from: D) -> Result<Option<Chain>, D::Error> {
        let Transcoder { schema, draft, number, ty } = self;
        let message = Transcoder { schema, draft: &mut *draft, number: 1, ty }.content(from)?;
        Ok(message.map(|message| draft.pieces.wrap(number, message)))
    }

    fn scalar(self, value: Scalar<'_>) -> Option<Chain> {
        let Transcoder { schema, draft, number, ty } = self;
        let shape = schema.shape(ty);
        let is_composite = matches!(shape, Shape::List { .. } | Shape::Map { .. } | Shape::Object(_) | Shape::AnyOf(_));
        (!is_composite).then(|| draft.pieces.piece(|out| value.put(shape, number, out)))
    }

    fn object<'de, A: MapAccess<'de>>(self, object: &Object, mut map: A) -> Result<Chain, A::Error> {
        let Transcoder { schema, draft, .. } = self;
        let start = draft.open(object);
        while let Some(index) = map.next_key_seed(FieldNameSeed(object))? {
            let Some(at) = index else {
                map.next_value::<IgnoredAny>()?;
                continue;
            };
            let field = &object.fields[at];
            let transcoder = Transcoder { schema, draft: &mut *draft, number: field.proto_number, ty: field.ty };
            let encoded = map.next_value_seed(FieldSeed(transcoder))?;
            draft.slots[start + at] = encoded;
        }
        Ok(draft.close(schema, object, start))
    }

    /// Encodes a map's entries in key order.
    fn entries<'de, A: MapAccess<'de>>(self, value_type: TypeId, mut map: A) -> Result<Chain, A::Error> {
        let Transcoder { schema, draft, number, .. } = self;
        let mut entries = BTreeMap::new();
        while let Some(Key(key)) = map.next_key::<Key<'de>>()? {
            let value =
                map.next_value_seed(ItemSeed(Transcoder { schema, draft: &mut *draft, number: 2, ty: value_type }))?;
            entries.insert(key, value);
        }
        let mut chain = Chain::default();
        for (key, value) in entries {
            let key = draft.pieces.piece(|out| put::bytes(out, 1, key.as_bytes()));
            let entry = draft.pieces.join(key, value);
            let entry = draft.pieces.wrap(number, entry);
            chain = draft.pieces.join(chain, entry);
        }
        Ok(chain)
    }

    /// Encodes `JSONSchemaPropsOrBool` and similar types. Each alternative has a field, and `sample` selects one.
    /// Values of the wrong type also arrive here, and match none.
    fn any_of<'de, D: Deserializer<'de>>(self, sample: &Value, from: D) -> Result<Option<Chain>, D::Error> {
        let Transcoder { schema, draft, ty, .. } = self;
        let types: &[TypeId] = if let Shape::AnyOf(types) = schema.shape(ty) { types } else { &[] };
        let Some((number, ty)) = (1..).zip(types).find(|(_, ty)| schema.accepts(**ty, sample)) else {
            return IgnoredAny::deserialize(from).map(|_| None);
        };
        let value = FieldSeed(Transcoder { schema, draft: &mut *draft, number, ty: *ty }).deserialize(from)?;
        // A schema also sets the `allows` field.
        let sets_allows = number > 1 && types.first().is_some_and(|first| matches!(schema.shape(*first), Shape::Bool));
        Ok(value.map(|value| {
            let allows = draft.pieces.piece(|out| {
                if sets_allows {
                    put::integer(out, 1, 1);
                }
            });
            draft.pieces.join(allows, value)
        }))
    }
}

impl<'de> Visitor<'de> for Transcoder<'_> {
    type Value = Option<Chain>;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("any value")
    }

    fn visit_unit<E: de::Error>(self) -> Result<Option<Chain>, E> {
        Ok(None)
    }

    fn visit_bool<E: de::Error>(self, value: bool) -> Result<Option<Chain>, E> {
        match self.schema.shape(self.ty) {
            Shape::AnyOf(_) => self.any_of(&Value::Bool(value), BoolDeserializer::<E>::new(value)),
            _ => Ok(self.scalar(Scalar::Bool(value))),
        }
    }

    fn visit_i64<E: de::Error>(self, value: i64) -> Result<Option<Chain>, E> {
        Ok(self.scalar(Scalar::Int(value)))
    }

    fn visit_u64<E: de::Error>(self, value: u64) -> Result<Option<Chain>, E> {
        Ok(self.scalar(i64::try_from(value).map_or(Scalar::Float(value as f64), Scalar::Int)))
    }

    fn visit_f64<E: de::Error>(self, value: f64) -> Result<Option<Chain>, E> {
        Ok(self.scalar(Scalar::Float(value)))
    }

    fn visit_str<E: de::Error>(self, value: &str) -> Result<Option<Chain>, E> {
        Ok(self.scalar(Scalar::Str(value)))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Option<Chain>, A::Error> {
        let schema = self.schema;
        let Shape::List { of: item_type, .. } = schema.shape(self.ty) else {
            return self.any_of(&Value::Array(Vec::new()), SeqAccessDeserializer::new(items));
        };
        let Transcoder { draft, number, .. } = self;
        let mut chain = Chain::default();
        while let Some(item) =
            items.next_element_seed(ItemSeed(Transcoder { schema, draft: &mut *draft, number, ty: *item_type }))?
        {
            chain = draft.pieces.join(chain, item);
        }
        Ok(Some(chain))
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Option<Chain>, A::Error> {
        let schema = self.schema;
        match schema.shape(self.ty) {
            Shape::Object(object) => self.object(object, map).map(Some),
            Shape::Map { of: value_type, .. } => self.entries(*value_type, map).map(Some),
            _ => self.any_of(&Value::Object(Map::new()), MapAccessDeserializer::new(map)),
        }
    }
}

/// A field's value, including all items of a list or map.
struct FieldSeed<'a>(Transcoder<'a>);

impl<'de> DeserializeSeed<'de> for FieldSeed<'_> {
    type Value = Option<Chain>;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<Option<Chain>, D::Error> {
        let shape = self.0.schema.shape(self.0.ty);
        let is_bare = is_scalar(shape) || matches!(shape, Shape::List { .. } | Shape::Map { .. });
        if is_bare { self.0.content(from) } else { self.0.nested(from) }
    }
}

/// A list item or map value. It is written even if null, and a nested list gets its own message.
struct ItemSeed<'a>(Transcoder<'a>);

impl<'de> DeserializeSeed<'de> for ItemSeed<'_> {
    type Value = Chain;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<Chain, D::Error> {
        let Transcoder { schema, draft, number, ty } = self.0;
        let transcoder = Transcoder { schema, draft: &mut *draft, number, ty };
        let encoded = if is_scalar(schema.shape(ty)) { transcoder.content(from)? } else { transcoder.nested(from)? };
        Ok(encoded.unwrap_or_else(|| draft.zero_field(schema, number, ty)))
    }
}

/// A map key, borrowed from the input where possible.
#[derive(Deserialize)]
struct Key<'a>(#[serde(borrow)] Cow<'a, str>);

/// Resolves a field name to its index in the object, if the field exists in protobuf.
struct FieldNameSeed<'a>(&'a Object);

impl<'de> DeserializeSeed<'de> for FieldNameSeed<'_> {
    type Value = Option<usize>;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<Option<usize>, D::Error> {
        from.deserialize_str(self)
    }
}

impl Visitor<'_> for FieldNameSeed<'_> {
    type Value = Option<usize>;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("a name")
    }

    fn visit_str<E: de::Error>(self, name: &str) -> Result<Option<usize>, E> {
        Ok(self.0.position(name).filter(|at| self.0.fields[*at].proto_number > 0))
    }
}
