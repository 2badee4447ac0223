//! Encodes Swagger 2.0 as gnostic's
//! [`OpenAPIv2.proto`](https://github.com/google/gnostic-models/blob/main/openapiv2/OpenAPIv2.proto), which kubectl and
//! client-go request.
//!
//! The tables below map JSON keys to fields. They cover what Trireme's documents contain; other keys, and values of the
//! wrong type, are omitted.

use prost::encoding::{WireType, encode_key, encode_varint};
use serde_json::{Map, Value};

use super::encoded::EncodedMap;

/// How a value is encoded.
enum Shape {
    Text,
    Bool,
    Integer,
    Double,
    /// Any value, as YAML text (of which JSON is a subset).
    Any,
    /// A message with these fields.
    Message(&'static MessageSchema),
    /// A repeated field, from a list or from a single value.
    Repeated(&'static Shape),
    /// A message that wraps the value in this field number.
    Wrapped(u32, &'static Shape),
    /// A message with an object's named entries in this field number.
    NamedEntries(u32, &'static Shape),
    /// A schema or a boolean.
    SchemaOrBool,
    /// A parameter, whose variant is selected by `in`.
    Parameter,
}

/// The fields of a message.
struct MessageSchema {
    fields: &'static [(&'static str, u32, Shape)],
    /// The field number of `x-…` extensions.
    extensions: u32,
}

use Shape::{Any, Bool, Double, Integer, Message, NamedEntries, Parameter, Repeated, SchemaOrBool, Text, Wrapped};

static DOCUMENT: MessageSchema = MessageSchema {
    fields: &[
        ("swagger", 1, Text),
        ("info", 2, Message(&MessageSchema { fields: &[("title", 1, Text), ("version", 2, Text)], extensions: 7 })),
        ("security", 12, Repeated(&NamedEntries(1, &Wrapped(1, &Repeated(&Text))))),
        ("securityDefinitions", 13, NamedEntries(1, &Wrapped(2, &Message(&API_KEY)))),
    ],
    extensions: 16,
};
const PATHS: (u32, u32, Shape) = (8, 2, Message(&PATH));
const DEFINITIONS: (u32, u32, Shape) = (9, 1, Message(&SCHEMA));

static API_KEY: MessageSchema = MessageSchema {
    fields: &[("type", 1, Text), ("name", 2, Text), ("in", 3, Text), ("description", 4, Text)],
    extensions: 5,
};

static PATH: MessageSchema = MessageSchema {
    fields: &[
        ("get", 2, Message(&OPERATION)),
        ("put", 3, Message(&OPERATION)),
        ("post", 4, Message(&OPERATION)),
        ("delete", 5, Message(&OPERATION)),
        ("options", 6, Message(&OPERATION)),
        ("head", 7, Message(&OPERATION)),
        ("patch", 8, Message(&OPERATION)),
        ("parameters", 9, Repeated(&Parameter)),
    ],
    extensions: 10,
};

static OPERATION: MessageSchema = MessageSchema {
    fields: &[
        ("tags", 1, Repeated(&Text)),
        ("summary", 2, Text),
        ("description", 3, Text),
        ("operationId", 5, Text),
        ("produces", 6, Repeated(&Text)),
        ("consumes", 7, Repeated(&Text)),
        ("parameters", 8, Repeated(&Parameter)),
        ("responses", 9, NamedEntries(1, &Wrapped(1, &Message(&RESPONSE)))),
        ("schemes", 10, Repeated(&Text)),
        ("deprecated", 11, Bool),
    ],
    extensions: 13,
};

static RESPONSE: MessageSchema =
    MessageSchema { fields: &[("description", 1, Text), ("schema", 2, Wrapped(1, &Message(&SCHEMA)))], extensions: 5 };

/// Parameters by their location in a request.
static BODY: Shape = Wrapped(1, &Wrapped(1, &Message(&BODY_PARAMETER)));
static QUERY: Shape = Wrapped(1, &Wrapped(2, &Wrapped(3, &Message(&QUERY_PARAMETER))));
static IN_PATH: Shape = Wrapped(1, &Wrapped(2, &Wrapped(4, &Message(&PATH_PARAMETER))));

static BODY_PARAMETER: MessageSchema = MessageSchema {
    fields: &[
        ("description", 1, Text),
        ("name", 2, Text),
        ("in", 3, Text),
        ("required", 4, Bool),
        ("schema", 5, Message(&SCHEMA)),
    ],
    extensions: 6,
};

static QUERY_PARAMETER: MessageSchema = MessageSchema {
    fields: &[
        ("required", 1, Bool),
        ("in", 2, Text),
        ("description", 3, Text),
        ("name", 4, Text),
        ("type", 6, Text),
        ("format", 7, Text),
        ("uniqueItems", 20, Bool),
    ],
    extensions: 23,
};

static PATH_PARAMETER: MessageSchema = MessageSchema {
    fields: &[
        ("required", 1, Bool),
        ("in", 2, Text),
        ("description", 3, Text),
        ("name", 4, Text),
        ("type", 5, Text),
        ("format", 6, Text),
        ("uniqueItems", 19, Bool),
    ],
    extensions: 22,
};

static SCHEMA: MessageSchema = MessageSchema {
    fields: &[
        ("$ref", 1, Text),
        ("format", 2, Text),
        ("title", 3, Text),
        ("description", 4, Text),
        ("default", 5, Any),
        ("multipleOf", 6, Double),
        ("maximum", 7, Double),
        ("exclusiveMaximum", 8, Bool),
        ("minimum", 9, Double),
        ("exclusiveMinimum", 10, Bool),
        ("maxLength", 11, Integer),
        ("minLength", 12, Integer),
        ("pattern", 13, Text),
        ("maxItems", 14, Integer),
        ("minItems", 15, Integer),
        ("uniqueItems", 16, Bool),
        ("maxProperties", 17, Integer),
        ("minProperties", 18, Integer),
        ("required", 19, Repeated(&Text)),
        ("enum", 20, Repeated(&Any)),
        ("additionalProperties", 21, SchemaOrBool),
        ("type", 22, Wrapped(1, &Repeated(&Text))),
        ("items", 23, Wrapped(1, &Message(&SCHEMA))),
        ("allOf", 24, Repeated(&Message(&SCHEMA))),
        ("properties", 25, NamedEntries(1, &Message(&SCHEMA))),
        (
            "externalDocs",
            29,
            Message(&MessageSchema { fields: &[("description", 1, Text), ("url", 2, Text)], extensions: 3 }),
        ),
        ("example", 30, Any),
    ],
    extensions: 31,
};

/// Encodes the document. `head` is everything except definitions and paths.
pub(super) fn document(head: &Value, definitions: &EncodedMap, paths: &EncodedMap) -> Vec<u8> {
    let mut out = Vec::new();
    if let Value::Object(head) = head {
        write_fields(&DOCUMENT, head, &mut out);
    }
    out.extend(encode_additions(definitions, paths));
    out
}

/// Bytes to append to an encoded document to add definitions and paths. Protobuf merges repeated occurrences of a
/// message field.
pub(super) fn encode_additions(definitions: &EncodedMap, paths: &EncodedMap) -> Vec<u8> {
    let mut out = Vec::new();
    write_entries(&PATHS, paths, &mut out);
    write_entries(&DEFINITIONS, definitions, &mut out);
    out
}

/// Writes a map's entries, decoding one at a time to limit memory use.
fn write_entries((number, inner, shape): &(u32, u32, Shape), entries: &EncodedMap, out: &mut Vec<u8>) {
    write_nested(*number, out, |out| entries.for_each(|name, entry| write_named(*inner, shape, name, &entry, out)));
}

fn write_fields(message_schema: &MessageSchema, object: &Map<String, Value>, out: &mut Vec<u8>) {
    for (key, value) in object {
        if key.starts_with("x-") {
            write_named(message_schema.extensions, &Any, key, value, out);
        } else if let Some((_, number, shape)) = message_schema.fields.iter().find(|(name, ..)| name == key) {
            write_value(*number, shape, value, out);
        }
    }
}

fn write_value(number: u32, shape: &Shape, value: &Value, out: &mut Vec<u8>) {
    match (shape, value) {
        (Text, Value::String(text)) => write_bytes(number, text.as_bytes(), out),
        (Bool, Value::Bool(flag)) => write_varint(number, u64::from(*flag), out),
        (Integer, Value::Number(integer)) => write_varint(number, integer.as_u64().unwrap_or_default(), out),
        (Double, Value::Number(double)) => {
            encode_key(number, WireType::SixtyFourBit, out);
            out.extend(double.as_f64().unwrap_or_default().to_le_bytes());
        }
        (Any, value) => write_nested(number, out, |out| write_bytes(2, value.to_string().as_bytes(), out)),
        (Message(message_schema), Value::Object(object)) => {
            write_nested(number, out, |out| write_fields(message_schema, object, out))
        }
        (Repeated(shape), Value::Array(items)) => items.iter().for_each(|item| write_value(number, shape, item, out)),
        (Repeated(shape), single) => write_value(number, shape, single, out),
        (Wrapped(inner, shape), value) => write_nested(number, out, |out| write_value(*inner, shape, value, out)),
        (NamedEntries(inner, shape), Value::Object(entries)) => write_nested(number, out, |out| {
            entries.iter().for_each(|(name, value)| write_named(*inner, shape, name, value, out));
        }),
        (SchemaOrBool, value) => {
            let (inner, shape) = if value.is_boolean() { (2, Bool) } else { (1, Message(&SCHEMA)) };
            write_nested(number, out, |out| write_value(inner, &shape, value, out));
        }
        (Parameter, value) => match value["in"].as_str() {
            Some("body") => write_value(number, &BODY, value, out),
            Some("query") => write_value(number, &QUERY, value, out),
            Some("path") => write_value(number, &IN_PATH, value, out),
            _ => {}
        },
        _ => {}
    }
}

/// Writes a name and its value.
fn write_named(number: u32, shape: &Shape, name: &str, value: &Value, out: &mut Vec<u8>) {
    write_nested(number, out, |out| {
        write_bytes(1, name.as_bytes(), out);
        write_value(2, shape, value, out);
    });
}

/// Writes a nested message.
fn write_nested(number: u32, out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    let mut message = Vec::new();
    write(&mut message);
    write_bytes(number, &message, out);
}

fn write_bytes(number: u32, bytes: &[u8], out: &mut Vec<u8>) {
    encode_key(number, WireType::LengthDelimited, out);
    encode_varint(bytes.len() as u64, out);
    out.extend(bytes);
}

fn write_varint(number: u32, value: u64, out: &mut Vec<u8>) {
    encode_key(number, WireType::Varint, out);
    encode_varint(value, out);
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn schema(value: &Value) -> Vec<u8> {
        let mut out = Vec::new();
        write_fields(&SCHEMA, value.as_object().unwrap(), &mut out);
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
