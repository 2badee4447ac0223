//! A message under construction, and the zero values that Go encodes for unset fields.

use super::pieces::{Chain, Pieces};
use super::scalar::Scalar;
use crate::schema::{Field, Object, Presence, Schema, Shape, TypeId};

/// A message under construction.
#[derive(Debug, Default)]
pub(super) struct MessageBuilder {
    pub(super) pieces: Pieces,
    /// One slot for the encoded value of each field of each open object, innermost last.
    pub(super) slots: Vec<Option<Chain>>,
}

// === impl MessageBuilder ===

impl MessageBuilder {
    /// Opens an object, and returns the index of its first slot.
    pub(super) fn open(&mut self, object: &Object) -> usize {
        let start = self.slots.len();
        self.slots.resize(start + object.fields.len(), None);
        start
    }

    /// Closes an object, and returns its fields in numerical order, including those that are always written.
    pub(super) fn close(&mut self, schema: &Schema, object: &Object, start: usize) -> Chain {
        let chain = self.fields(schema, object, object.protobuf_field_order(), 0, start);
        self.slots.truncate(start);
        chain
    }

    /// Encodes the fields of the message nested `depth` levels inside an object's message. `fields` is in numerical
    /// order.
    fn fields(&mut self, schema: &Schema, object: &Object, fields: &[u16], depth: usize, start: usize) -> Chain {
        let field = |at: u16| &object.fields[usize::from(at)];
        let (mut chain, mut rest) = (Chain::default(), fields);
        while let Some((first, tail)) = rest.split_first() {
            let next = if let Some(wrapper) = field(*first).proto_embedded.get(depth) {
                let is_outside = |at: &u16| field(*at).proto_embedded.get(depth) != Some(wrapper);
                let (inside, outside) = rest.split_at(rest.iter().position(is_outside).unwrap_or(rest.len()));
                rest = outside;
                let message = self.fields(schema, object, inside, depth + 1, start);
                self.pieces.wrap(*wrapper, message)
            } else {
                rest = tail;
                self.field(schema, field(*first), start + usize::from(*first))
            };
            chain = self.pieces.join(chain, next);
        }
        chain
    }

    fn field(&mut self, schema: &Schema, field: &Field, at: usize) -> Chain {
        match self.slots[at] {
            Some(chain) => chain,
            None if is_always_written(field, schema.shape(field.ty)) => {
                self.zero_field(schema, field.proto_number, field.ty)
            }
            None => Chain::default(),
        }
    }

    /// Encodes an unset singular field.
    pub(super) fn zero_field(&mut self, schema: &Schema, number: u32, ty: TypeId) -> Chain {
        let content = self.zero_content(schema, number, ty);
        if is_scalar(schema.shape(ty)) { content } else { self.pieces.wrap(number, content) }
    }

    /// The contents of a type's zero message. For a type without a message, its zero value as field `number`.
    pub(super) fn zero_content(&mut self, schema: &Schema, number: u32, ty: TypeId) -> Chain {
        match schema.shape(ty) {
            Shape::Object(object) => {
                let start = self.open(object);
                self.close(schema, object, start)
            }
            shape => self.pieces.piece(|out| Scalar::Unset.put(shape, number, out)),
        }
    }
}

/// Whether an unset field is written: Go's value fields are, and its pointer fields are not.
fn is_always_written(field: &Field, shape: &Shape) -> bool {
    match field.presence {
        Presence::Always | Presence::OmitEmpty | Presence::OmitZero => {
            !matches!(shape, Shape::Bytes | Shape::List { .. } | Shape::Map { .. })
        }
        Presence::Null => {
            matches!(shape, Shape::Time | Shape::MicroTime | Shape::Any | Shape::Free | Shape::AnyOf(_))
        }
        Presence::OmitNil | Presence::Given => false,
    }
}

/// Whether the type is encoded as a plain field rather than a message.
pub(super) fn is_scalar(shape: &Shape) -> bool {
    matches!(shape, Shape::Bool | Shape::Int32 | Shape::Int64 | Shape::Double | Shape::String | Shape::Bytes)
}
