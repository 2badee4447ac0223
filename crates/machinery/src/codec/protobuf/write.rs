//! Encodes protobuf.

use serde::Deserializer;

use super::draft::MessageBuilder;
use super::{MAGIC, message, put};
use crate::schema::{Schema, TypeId};

/// Writes a message's fields in sequence. Callers write them in numerical order.
#[derive(Debug, Default)]
pub struct Writer {
    out: Vec<u8>,
    draft: MessageBuilder,
}

/// Encodes a complete body: the envelope around the message that `content` writes.
pub fn body(api_version: &str, kind: &str, content: impl FnOnce(&mut Writer)) -> Vec<u8> {
    let mut writer = Writer { out: MAGIC.to_vec(), ..Writer::default() };
    writer.part(1, |writer| {
        writer.bytes(1, api_version.as_bytes());
        writer.bytes(2, kind.as_bytes());
    });
    writer.part(2, content);
    // The content encoding and content type, which are always empty.
    writer.bytes(3, b"");
    writer.bytes(4, b"");
    writer.finish()
}

// === impl Writer ===

impl Writer {
    /// Returns the encoded bytes.
    pub fn finish(self) -> Vec<u8> {
        self.out
    }

    /// Writes a nested message field, whose contents `content` writes.
    pub fn part(&mut self, number: u32, content: impl FnOnce(&mut Self)) {
        let start = self.out.len();
        content(self);
        let end = self.out.len();
        // The length is known only now, and must precede the message.
        put::header(&mut self.out, number, end - start);
        let header_len = self.out.len() - end;
        self.out[start..].rotate_right(header_len);
    }

    /// Writes a bytes or string field.
    pub fn bytes(&mut self, number: u32, bytes: &[u8]) {
        put::bytes(&mut self.out, number, bytes);
    }

    /// Writes the message of a decoded value, from JSON text (a `&mut serde_json::Deserializer`) or a tree (a
    /// `&Value`). Null and invalid JSON are treated as unset.
    pub fn message<'de>(&mut self, schema: &Schema, ty: TypeId, from: impl Deserializer<'de>) {
        message::write(&mut self.draft, schema, ty, from, &mut self.out);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::{decode, decode_envelope};
    use super::*;
    use crate::schema::{Field, Object, Presence, SchemaBuilder, Shape, Type};

    /// Encodes a value, and checks that a tree and a text give the same message.
    fn encode(schema: &Schema, ty: TypeId, value: &Value) -> Vec<u8> {
        let (mut tree, mut text) = (Writer::default(), Writer::default());
        tree.message(schema, ty, value);
        text.message(schema, ty, &mut serde_json::Deserializer::from_str(&value.to_string()));
        let message = tree.finish();
        assert_eq!(message, text.finish(), "{value}");
        message
    }

    /// A schema with one object. Each of `fields` is a name, number, enclosing field numbers, presence and shape.
    fn schema(fields: Vec<(&str, u32, &[u32], Presence, Shape)>) -> (Schema, TypeId) {
        let mut builder = SchemaBuilder::default();
        let object = builder.reserve("x", "x");
        let fields = fields.into_iter().map(|(name, proto_number, enclosing, presence, shape)| Field {
            name: name.into(),
            ty: builder.add(Type { name: "".into(), go: "".into(), shape, defaults: None }),
            required: false,
            presence,
            default: None,
            enum_values: Vec::new(),
            atomic: None,
            patch_strategy: Default::default(),
            patch_merge_key: None,
            proto_number,
            embedded: "".into(),
            proto_embedded: enclosing.to_vec(),
        });
        let fields = fields.collect();
        builder.define(object, Shape::Object(Object::new(fields)));
        (builder.build(), object)
    }

    /// Matches how Kubernetes' generated code writes `ObjectMeta` and similar types.
    #[test]
    fn unset_value_fields_are_written() {
        use Presence::{Always, Null, OmitEmpty, OmitNil, OmitZero};
        let (schema, ty) = schema(vec![
            ("pointer", 6, &[], OmitNil, Shape::Int64),
            ("name", 1, &[], OmitEmpty, Shape::String),
            ("made", 2, &[], OmitZero, Shape::Time),
            ("seen", 3, &[], Null, Shape::Time),
            ("size", 4, &[], Always, Shape::Quantity),
            ("port", 5, &[], Always, Shape::IntOrString),
            ("key", 7, &[], Null, Shape::Bytes),
            ("selector", 8, &[], Null, Shape::Quantity),
        ]);
        let expected = b"\x0a\0\x12\0\x1a\0\x22\x03\x0a\x010\x2a\x06\x08\0\x10\0\x1a\0";
        assert_eq!(encode(&schema, ty, &json!({})), expected);
        let set = json!({"pointer": 0, "key": "", "selector": "1"});
        let set_fields = b"\x30\0\x3a\0\x42\x03\x0a\x011";
        assert_eq!(encode(&schema, ty, &set), [&expected[..], set_fields].concat());
    }

    #[test]
    fn embedded_structs_are_nested_messages() {
        use Presence::{Always, OmitNil};
        let (schema, ty) = schema(vec![
            ("last", 3, &[], Always, Shape::Bool),
            ("b", 2, &[2], OmitNil, Shape::String),
            ("deep", 1, &[2, 9], OmitNil, Shape::String),
            ("a", 1, &[2], OmitNil, Shape::String),
            ("first", 1, &[], Always, Shape::Bool),
        ]);
        let value = json!({"first": true, "a": "a", "b": "b", "deep": "d", "last": true});
        let message = encode(&schema, ty, &value);
        assert_eq!(message, b"\x08\x01\x12\x0b\x0a\x01a\x12\x01b\x4a\x03\x0a\x01d\x18\x01");
        assert_eq!(decode(&schema, ty, &message).unwrap(), value);
        assert_eq!(encode(&schema, ty, &json!({})), b"\x08\0\x12\x02\x4a\0\x18\0");
    }

    #[test]
    fn numbers_and_times_round_trip() {
        use Presence::OmitNil;
        let (schema, ty) = schema(vec![
            ("int", 1, &[], OmitNil, Shape::Int64),
            ("double", 2, &[], OmitNil, Shape::Double),
            ("time", 3, &[], OmitNil, Shape::Time),
            ("micro", 4, &[], OmitNil, Shape::MicroTime),
            ("port", 200, &[], OmitNil, Shape::IntOrString),
            ("any", 300, &[], OmitNil, Shape::Any),
        ]);
        for value in [
            json!({"int": -1, "double": -0.5, "time": "1969-12-31T23:59:59Z", "micro": "1969-12-31T23:59:59.999999Z"}),
            json!({"int": i64::MAX, "double": 1e300, "time": "1970-01-01T00:00:00Z", "micro": "2026-01-02T03:04:05.000006Z"}),
            json!({"int": 128, "port": "http", "any": {"a": [null, "\u{e9}"]}}),
            json!({"int": i64::MIN, "port": 80, "any": []}),
        ] {
            assert_eq!(decode(&schema, ty, &encode(&schema, ty, &value)).unwrap(), value);
        }
    }

    #[test]
    fn union_alternatives_use_their_own_field() {
        let mut builder = SchemaBuilder::default();
        let add = |builder: &mut SchemaBuilder, shape| {
            builder.add(Type { name: "".into(), go: "".into(), shape, defaults: None })
        };
        let bool = add(&mut builder, Shape::Bool);
        let text = add(&mut builder, Shape::String);
        let object = add(&mut builder, Shape::Object(Object::new(Vec::new())));
        let list = add(&mut builder, Shape::List { of: text, kind: Default::default() });
        let or_bool = add(&mut builder, Shape::AnyOf(vec![bool, object]));
        let or_list = add(&mut builder, Shape::AnyOf(vec![object, list]));
        let schema = builder.build();
        for (ty, value, message) in [
            (or_bool, json!(true), &b"\x08\x01"[..]),
            (or_bool, json!(false), b"\x08\0"),
            (or_bool, json!({}), b"\x08\x01\x12\0"),
            (or_list, json!({}), b"\x0a\0"),
            (or_list, json!(["a", "b"]), b"\x12\x01a\x12\x01b"),
        ] {
            assert_eq!(encode(&schema, ty, &value), message, "{value}");
            assert_eq!(decode(&schema, ty, message).unwrap(), value);
        }
    }

    #[test]
    fn invalid_values_are_treated_as_unset() {
        let (schema, ty) = schema(vec![
            ("name", 1, &[], Presence::OmitEmpty, Shape::String),
            ("port", 2, &[], Presence::OmitNil, Shape::Int64),
        ]);
        for value in
            [json!({"name": ["x"], "port": {"a": [1]}}), json!({"name": null, "zone": [{}]}), json!(null), json!([1])]
        {
            assert_eq!(encode(&schema, ty, &value), b"\x0a\0", "{value}");
        }
        let mut writer = Writer::default();
        for text in [r#"{"port": 1, "name": "#, r#"{"name": "a"}"#] {
            writer.message(&schema, ty, &mut serde_json::Deserializer::from_str(text));
        }
        assert_eq!(writer.finish(), b"\x0a\0\x0a\x01a");
    }

    #[test]
    fn a_body_is_an_envelope() {
        let body = body("apps/v1", "Deployment", |writer| writer.bytes(1, b"x"));
        assert_eq!(body, b"k8s\0\n\x15\n\x07apps/v1\x12\nDeployment\x12\x03\n\x01x\x1a\0\"\0");
        let envelope = decode_envelope(&body).unwrap();
        assert_eq!(
            (envelope.api_version.as_str(), envelope.kind.as_str(), envelope.raw),
            ("apps/v1", "Deployment", &b"\n\x01x"[..])
        );
    }
}
