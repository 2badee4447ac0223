//! Encodes Swagger 2.0 as gnostic's
//! [`OpenAPIv2.proto`](https://github.com/google/gnostic-models/blob/main/openapiv2/OpenAPIv2.proto), which kubectl and
//! client-go request.
//!
//! The tables below map JSON keys to fields. They cover what Trireme's documents contain; other keys, and values of the
//! wrong type, are omitted.

use prost::encoding::{WireType, encode_key, encode_varint};
use serde_json::{Map, Value};

use super::encoded::Encoded;

/// How a value is encoded.
enum Shape {
    Text,
    Flag,
    Whole,
    Real,
    /// Any value, as YAML text (of which JSON is a subset).
    Any,
    /// A message with these fields.
    Message(&'static Fields),
    /// A repeated field, from a list or from a single value.
    Each(&'static Shape),
    /// A message that wraps the value in this field number.
    Inside(u32, &'static Shape),
    /// A message with an object's named entries in this field number.
    Named(u32, &'static Shape),
    /// A schema or a boolean.
    SchemaOrFlag,
    /// A parameter, whose variant is selected by `in`.
    Parameter,
}

/// The fields of a message.
struct Fields {
    known: &'static [(&'static str, u32, Shape)],
    /// The field number of `x-…` extensions.
    extensions: u32,
}

use Shape::{Any, Each, Flag, Inside, Message, Named, Parameter, Real, SchemaOrFlag, Text, Whole};

static DOCUMENT: Fields = Fields {
    known: &[
        ("swagger", 1, Text),
        ("info", 2, Message(&Fields { known: &[("title", 1, Text), ("version", 2, Text)], extensions: 7 })),
        ("security", 12, Each(&Named(1, &Inside(1, &Each(&Text))))),
        ("securityDefinitions", 13, Named(1, &Inside(2, &Message(&API_KEY)))),
    ],
    extensions: 16,
};
const PATHS: (u32, u32, Shape) = (8, 2, Message(&PATH));
const DEFINITIONS: (u32, u32, Shape) = (9, 1, Message(&SCHEMA));

static API_KEY: Fields =
    Fields { known: &[("type", 1, Text), ("name", 2, Text), ("in", 3, Text), ("description", 4, Text)], extensions: 5 };

static PATH: Fields = Fields {
    known: &[
        ("get", 2, Message(&OPERATION)),
        ("put", 3, Message(&OPERATION)),
        ("post", 4, Message(&OPERATION)),
        ("delete", 5, Message(&OPERATION)),
        ("options", 6, Message(&OPERATION)),
        ("head", 7, Message(&OPERATION)),
        ("patch", 8, Message(&OPERATION)),
        ("parameters", 9, Each(&Parameter)),
    ],
    extensions: 10,
};

static OPERATION: Fields = Fields {
    known: &[
        ("tags", 1, Each(&Text)),
        ("summary", 2, Text),
        ("description", 3, Text),
        ("operationId", 5, Text),
        ("produces", 6, Each(&Text)),
        ("consumes", 7, Each(&Text)),
        ("parameters", 8, Each(&Parameter)),
        ("responses", 9, Named(1, &Inside(1, &Message(&RESPONSE)))),
        ("schemes", 10, Each(&Text)),
        ("deprecated", 11, Flag),
    ],
    extensions: 13,
};

static RESPONSE: Fields =
    Fields { known: &[("description", 1, Text), ("schema", 2, Inside(1, &Message(&SCHEMA)))], extensions: 5 };

/// Parameters by their location in a request.
static BODY: Shape = Inside(1, &Inside(1, &Message(&BODY_PARAMETER)));
static QUERY: Shape = Inside(1, &Inside(2, &Inside(3, &Message(&QUERY_PARAMETER))));
static IN_PATH: Shape = Inside(1, &Inside(2, &Inside(4, &Message(&PATH_PARAMETER))));

static BODY_PARAMETER: Fields = Fields {
    known: &[
        ("description", 1, Text),
        ("name", 2, Text),
        ("in", 3, Text),
        ("required", 4, Flag),
        ("schema", 5, Message(&SCHEMA)),
    ],
    extensions: 6,
};

static QUERY_PARAMETER: Fields = Fields {
    known: &[
        ("required", 1, Flag),
        ("in", 2, Text),
        ("description", 3, Text),
        ("name", 4, Text),
        ("type", 6, Text),
        ("format", 7, Text),
        ("uniqueItems", 20, Flag),
    ],
    extensions: 23,
};

static PATH_PARAMETER: Fields = Fields {
    known: &[
        ("required", 1, Flag),
        ("in", 2, Text),
        ("description", 3, Text),
        ("name", 4, Text),
        ("type", 5, Text),
        ("format", 6, Text),
        ("uniqueItems", 19, Flag),
    ],
    extensions: 22,
};

static SCHEMA: Fields = Fields {
    known: &[
        ("$ref", 1, Text),
        ("format", 2, Text),
        ("title", 3, Text),
        ("description", 4, Text),
        ("default", 5, Any),
        ("multipleOf", 6, Real),
        ("maximum", 7, Real),
        ("exclusiveMaximum", 8, Flag),
        ("minimum", 9, Real),
        ("exclusiveMinimum", 10, Flag),
        ("maxLength", 11, Whole),
        ("minLength", 12, Whole),
        ("pattern", 13, Text),
        ("maxItems", 14, Whole),
        ("minItems", 15, Whole),
        ("uniqueItems", 16, Flag),
        ("maxProperties", 17, Whole),
        ("minProperties", 18, Whole),
        ("required", 19, Each(&Text)),
        ("enum", 20, Each(&Any)),
        ("additionalProperties", 21, SchemaOrFlag),
        ("type", 22, Inside(1, &Each(&Text))),
        ("items", 23, Inside(1, &Message(&SCHEMA))),
        ("allOf", 24, Each(&Message(&SCHEMA))),
        ("properties", 25, Named(1, &Message(&SCHEMA))),
        ("externalDocs", 29, Message(&Fields { known: &[("description", 1, Text), ("url", 2, Text)], extensions: 3 })),
        ("example", 30, Any),
    ],
    extensions: 31,
};

/// Encodes the document. `head` is everything except definitions and paths.
pub(super) fn document(head: &Value, definitions: &Encoded, paths: &Encoded) -> Vec<u8> {
    let mut out = Vec::new();
    if let Value::Object(head) = head {
        fields(&DOCUMENT, head, &mut out);
    }
    out.extend(more(definitions, paths));
    out
}

/// Bytes to append to an encoded document to add definitions and paths. Protobuf merges repeated occurrences of a
/// message field.
pub(super) fn more(definitions: &Encoded, paths: &Encoded) -> Vec<u8> {
    let mut out = Vec::new();
    parts(&PATHS, paths, &mut out);
    parts(&DEFINITIONS, definitions, &mut out);
    out
}

/// Decodes one part at a time, because all of them together would be large.
fn parts((number, inner, shape): &(u32, u32, Shape), parts: &Encoded, out: &mut Vec<u8>) {
    within(*number, out, |out| parts.each(|name, part| named(*inner, shape, name, &part, out)));
}

fn fields(table: &Fields, object: &Map<String, Value>, out: &mut Vec<u8>) {
    for (key, value) in object {
        if key.starts_with("x-") {
            named(table.extensions, &Any, key, value, out);
        } else if let Some((_, number, shape)) = table.known.iter().find(|(known, ..)| known == key) {
            put(*number, shape, value, out);
        }
    }
}

fn put(number: u32, shape: &Shape, value: &Value, out: &mut Vec<u8>) {
    match (shape, value) {
        (Text, Value::String(text)) => bytes(number, text.as_bytes(), out),
        (Flag, Value::Bool(flag)) => varint(number, u64::from(*flag), out),
        (Whole, Value::Number(whole)) => varint(number, whole.as_u64().unwrap_or_default(), out),
        (Real, Value::Number(real)) => {
            encode_key(number, WireType::SixtyFourBit, out);
            out.extend(real.as_f64().unwrap_or_default().to_le_bytes());
        }
        (Any, value) => within(number, out, |out| bytes(2, value.to_string().as_bytes(), out)),
        (Message(table), Value::Object(object)) => within(number, out, |out| fields(table, object, out)),
        (Each(shape), Value::Array(items)) => items.iter().for_each(|item| put(number, shape, item, out)),
        (Each(shape), one) => put(number, shape, one, out),
        (Inside(inner, shape), value) => within(number, out, |out| put(*inner, shape, value, out)),
        (Named(inner, shape), Value::Object(entries)) => within(number, out, |out| {
            entries.iter().for_each(|(name, value)| named(*inner, shape, name, value, out));
        }),
        (SchemaOrFlag, value) => {
            let (inner, shape) = if value.is_boolean() { (2, Flag) } else { (1, Message(&SCHEMA)) };
            within(number, out, |out| put(inner, &shape, value, out));
        }
        (Parameter, value) => match value["in"].as_str() {
            Some("body") => put(number, &BODY, value, out),
            Some("query") => put(number, &QUERY, value, out),
            Some("path") => put(number, &IN_PATH, value, out),
            _ => {}
        },
        _ => {}
    }
}

/// Writes a name and its value.
fn named(number: u32, shape: &Shape, name: &str, value: &Value, out: &mut Vec<u8>) {
    within(number, out, |out| {
        bytes(1, name.as_bytes(), out);
        put(2, shape, value, out);
    });
}

/// Writes a nested message.
fn within(number: u32, out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    let mut message = Vec::new();
    write(&mut message);
    bytes(number, &message, out);
}

fn bytes(number: u32, bytes: &[u8], out: &mut Vec<u8>) {
    encode_key(number, WireType::LengthDelimited, out);
    encode_varint(bytes.len() as u64, out);
    out.extend(bytes);
}

fn varint(number: u32, value: u64, out: &mut Vec<u8>) {
    encode_key(number, WireType::Varint, out);
    encode_varint(value, out);
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn schema(value: &Value) -> Vec<u8> {
        let mut out = Vec::new();
        fields(&SCHEMA, value.as_object().unwrap(), &mut out);
        out
    }

    // Field numbers and types are those of OpenAPIv2.proto, encoded by hand.

    #[test]
    fn encodes_type_as_repeated_string() {
        assert_eq!(schema(&json!({"type": "string"})), b"\xb2\x01\x08\x0a\x06string");
    }

    #[test]
    fn encodes_extensions_as_named_yaml() {
        assert_eq!(schema(&json!({"x-a": [1]})), b"\xfa\x01\x0c\x0a\x03x-a\x12\x05\x12\x03[1]");
    }

    #[test]
    fn additional_properties_is_schema_or_boolean() {
        assert_eq!(schema(&json!({"additionalProperties": true})), b"\xaa\x01\x02\x10\x01");
        assert_eq!(schema(&json!({"additionalProperties": {"$ref": "r"}})), b"\xaa\x01\x05\x0a\x03\x0a\x01r");
    }

    #[test]
    fn omits_unknown_fields() {
        assert_eq!(schema(&json!({"nullable": true, "required": 1, "format": 2})), b"");
    }
}
