//! The footprint of protobuf. It visits the fields that [`crate::codec::protobuf::decode`] does.

use super::{Footprint, LIST_BYTES, MAP_BYTES, json};
use crate::codec::protobuf::MAX_MESSAGE_DEPTH;
use crate::codec::protobuf::wire::{Wire, fields, read_bytes_field};
use crate::schema::{Object, Schema, Shape, TypeId};

/// A field's name in the decoded object.
const NAME_BYTES: usize = 64;

/// Measures a message of the given type, and stops once it exceeds `limit`.
#[must_use]
pub fn protobuf(schema: &Schema, ty: TypeId, message: &[u8], limit: &Footprint) -> Footprint {
    let mut walker = Walker { schema, limit, total: Footprint::default() };
    walker.value(ty, Wire::Bytes(message), 0);
    walker.total
}

struct Walker<'a> {
    schema: &'a Schema,
    limit: &'a Footprint,
    total: Footprint,
}

impl Walker<'_> {
    /// Calls `visit` for each field of a message, up to the first malformed one.
    fn each_field(&mut self, message: &[u8], depth: usize, mut visit: impl FnMut(&mut Self, u32, Wire<'_>)) {
        for (number, wire) in fields(message).map_while(Result::ok) {
            if depth > MAX_MESSAGE_DEPTH || self.total.exceeds(self.limit) {
                return;
            }
            self.total.add_value();
            visit(self, number, wire);
        }
    }

    fn value(&mut self, ty: TypeId, wire: Wire<'_>, depth: usize) {
        let Wire::Bytes(bytes) = wire else { return };
        let schema = self.schema;
        match schema.shape(ty) {
            Shape::Object(object) => {
                self.total.bytes += if bytes.is_empty() { 0 } else { MAP_BYTES };
                self.object(object, &[], bytes, depth);
            }
            Shape::Any | Shape::Free => {
                self.total.add(json(read_bytes_field(bytes, 1).ok().flatten().unwrap_or_default()));
            }
            Shape::List { .. } | Shape::Map { .. } => self.repeated(ty, bytes, depth),
            Shape::AnyOf(types) => self.each_field(bytes, depth, |walker, number, wire| {
                if let Some((_, ty)) = (1..).zip(types).find(|(candidate, _)| *candidate == number) {
                    walker.field(*ty, wire, true, depth + 1);
                }
            }),
            // Base64 adds a third.
            _ => self.total.add_string(bytes.len() + bytes.len() / 3),
        }
    }

    /// A list or a map that is wrapped in a message.
    fn repeated(&mut self, ty: TypeId, message: &[u8], depth: usize) {
        let mut is_first = true;
        self.each_field(message, depth, |walker, number, wire| {
            if number == 1 {
                walker.field(ty, wire, std::mem::take(&mut is_first), depth + 1);
            }
        });
    }

    fn object(&mut self, object: &Object, enclosing: &[u32], message: &[u8], depth: usize) {
        let mut previous = 0;
        self.each_field(message, depth, |walker, number, wire| {
            let is_first = std::mem::replace(&mut previous, number) != number;
            let direct =
                object.fields.iter().find(|field| field.proto_number == number && field.proto_embedded == enclosing);
            if let Some(field) = direct {
                walker.total.bytes += if is_first { NAME_BYTES } else { 0 };
                return walker.field(field.ty, wire, is_first, depth + 1);
            }
            let mut paths = object.fields.iter().map(|field| &field.proto_embedded);
            let path = paths.find(|path| path.get(enclosing.len()) == Some(&number) && path.starts_with(enclosing));
            if let (Some(path), Wire::Bytes(message)) = (path, wire) {
                walker.object(object, &path[..=enclosing.len()], message, depth + 1);
            }
        });
    }

    /// One occurrence of a field. The first of a run may allocate the field's list or map.
    fn field(&mut self, ty: TypeId, wire: Wire<'_>, is_first: bool, depth: usize) {
        let schema = self.schema;
        match (schema.shape(ty), wire) {
            (Shape::List { of, .. }, _) => {
                self.total.bytes += if is_first { LIST_BYTES } else { 0 };
                match (schema.shape(*of), wire) {
                    // Packed numbers, each of which ends in a byte without the high bit.
                    (Shape::Bool | Shape::Int32 | Shape::Int64, Wire::Bytes(packed)) => {
                        packed.iter().filter(|byte| **byte < 0x80).for_each(|_| self.total.add_value());
                    }
                    (Shape::Object(object), Wire::Bytes(message)) => {
                        self.total.add_item();
                        self.object(object, &[], message, depth);
                    }
                    _ => self.value(*of, wire, depth),
                }
            }
            (Shape::Map { of, .. }, Wire::Bytes(entry)) => {
                self.total.bytes += if is_first { MAP_BYTES } else { 0 };
                // An entry without a value gets the type's zero value.
                self.total.bytes += if matches!(schema.shape(*of), Shape::Object(_)) { MAP_BYTES } else { 0 };
                self.total.add_key(read_bytes_field(entry, 1).ok().flatten().map_or(0, <[u8]>::len));
                for (_, wire) in fields(entry).map_while(Result::ok).filter(|(number, _)| *number == 2) {
                    self.value(*of, wire, depth);
                }
            }
            _ => self.value(ty, wire, depth),
        }
    }
}
