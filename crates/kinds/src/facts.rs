//! The schema table (`facts.txt`): its notation and its parser.
//!
//! Each type is a line, and its fields are the indented lines below it:
//!
//! ```text
//! core.v1.ServicePort v1.ServicePort
//!  port 3 always int32 required
//!  protocol 2 empty v1.Protocol=string default="TCP" enum=SCTP,TCP,UDP
//! ```
//!
//! A type line has the published name (without `io.k8s.api.`), the Go name, and flags: `atomic`, and `union=field` if
//! only one of the other fields may be set, with `field` as the discriminator (`union` if there is none).
//!
//! A field line is name, protobuf number, [presence](trireme_machinery::schema::Presence), type and attributes.
//! A type is `bool`, `int32`, …, `@name` for an object, `[]type` for a list, `{}type` for a map, `a|b` for one of two;
//! `name=type` gives the Go name where it cannot be derived from the type. A `~` in an enumeration is a space.
//! `in=Outer#2` means that in Go and in protobuf the field is in an embedded struct `Outer` with number 2, which JSON
//! inlines; `in=#2` means the same for protobuf alone.

use std::collections::HashMap;

use serde_json::Value;
use trireme_machinery::schema::{Field, ListKind, Object, PatchStrategy, Presence, SchemaBuilder, Shape, Type, TypeId};

use crate::Error;

/// The prefix of almost all type names.
const PREFIX: &str = "io.k8s.api.";

/// Parses the table.
pub(crate) fn parse(text: &str) -> Result<SchemaBuilder, Error> {
    let mut parser = Parser { builder: SchemaBuilder::default(), line: 0, anonymous: HashMap::new() };
    let headers: Vec<(usize, &str)> =
        text.lines().enumerate().filter(|(_, l)| !l.is_empty() && !l.starts_with([' ', '#'])).collect();
    // Register all names first, so that a field can refer to a later type.
    let mut ids = Vec::with_capacity(headers.len());
    for (line, header) in &headers {
        parser.line = line + 1;
        let mut tokens = header.split(' ');
        let (Some(name), Some(go)) = (tokens.next(), tokens.next()) else {
            return Err(parser.error("expected a type name and a Go name"));
        };
        let (mut atomic, mut union) = (false, None);
        for flag in tokens {
            match flag.split_once('=').unwrap_or((flag, "")) {
                ("atomic", _) => atomic = true,
                ("union", field) => union = Some(field),
                _ => return Err(parser.error("unknown flag")),
            }
        }
        ids.push((parser.builder.reserve(&full_name(name), go), atomic, union));
    }
    let mut lines = text.lines().enumerate().filter(|(_, l)| !l.is_empty() && !l.starts_with('#')).peekable();
    for (id, atomic, union) in ids {
        lines.next();
        let mut fields = Vec::new();
        while let Some((line, field)) = lines.next_if(|(_, l)| l.starts_with(' ')) {
            parser.line = line + 1;
            fields.push(parser.field(field.trim_start())?);
        }
        let mut object = Object::new(fields);
        object.atomic = atomic;
        object.union = union.map(Into::into);
        parser.builder.define(id, Shape::Object(object));
    }
    Ok(parser.builder)
}

/// The name a type is published under.
pub(crate) fn full_name(name: &str) -> String {
    if name.starts_with("io.") { name.to_owned() } else { format!("{PREFIX}{name}") }
}

struct Parser {
    builder: SchemaBuilder,
    line: usize,
    /// Anonymous types, each created once.
    anonymous: HashMap<(String, ListKind, bool), TypeId>,
}

impl Parser {
    fn error(&self, problem: &str) -> Error {
        Error::Facts { line: self.line, problem: problem.to_owned() }
    }

    fn field(&mut self, text: &str) -> Result<Field, Error> {
        let mut tokens = text.split(' ');
        let (Some(name), Some(number), Some(presence), Some(ty)) =
            (tokens.next(), tokens.next(), tokens.next(), tokens.next())
        else {
            return Err(self.error("expected a field name, number, presence and type"));
        };
        let mut field = Field {
            name: name.into(),
            ty: TypeId(0),
            required: false,
            presence: match presence {
                "always" => Presence::Always,
                "null" => Presence::Null,
                "empty" => Presence::OmitEmpty,
                "nil" => Presence::OmitNil,
                "zero" => Presence::OmitZero,
                _ => return Err(self.error("unknown presence")),
            },
            default: None,
            enum_values: Vec::new(),
            atomic: None,
            patch_strategy: PatchStrategy::default(),
            patch_merge_key: None,
            proto_number: number.parse().map_err(|_| self.error("invalid protobuf field number"))?,
            embedded: "".into(),
            proto_embedded: Vec::new(),
        };
        let mut list = ListKind::Atomic;
        for token in tokens {
            match token.split_once('=').unwrap_or((token, "")) {
                ("required", _) => field.required = true,
                ("atomic", _) => field.atomic = Some(true),
                ("granular", _) => field.atomic = Some(false),
                ("set", _) => list = ListKind::Set,
                ("map", keys) => list = ListKind::Map(keys.split(',').map(Into::into).collect()),
                ("patch", strategy) => field.patch_strategy = PatchStrategy::parse(strategy),
                ("key", key) => field.patch_merge_key = Some(key.into()),
                ("in", members) => {
                    let members: Vec<(&str, &str)> =
                        members.split('.').map(|m| m.split_once('#').unwrap_or((m, "0"))).collect();
                    field.embedded = members.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(".").into();
                    field.proto_embedded = members.iter().filter_map(|(_, number)| number.parse().ok()).collect();
                }
                ("enum", values) => field.enum_values = values.split(',').map(|v| v.replace('~', " ").into()).collect(),
                ("default", json) => {
                    let value: Value =
                        serde_json::from_str(json).map_err(|_| self.error("default is not valid JSON"))?;
                    field.default = Some(Box::new(value));
                }
                _ => return Err(self.error("unknown attribute")),
            }
        }
        field.ty = self.ty(ty, list, field.atomic == Some(true))?;
        Ok(field)
    }

    fn ty(&mut self, text: &str, list: ListKind, atomic: bool) -> Result<TypeId, Error> {
        if let Some(name) = text.strip_prefix('@') {
            return self.builder.schema().find(&full_name(name)).ok_or_else(|| self.error("unknown type"));
        }
        let key = (text.to_owned(), list, atomic);
        if let Some(id) = self.anonymous.get(&key) {
            return Ok(*id);
        }
        let (text, list, atomic) = (text, key.1.clone(), key.2);
        let (go, body) = match text.split_once('=') {
            Some((go, body)) if !text.starts_with(['[', '{']) || go.ends_with(']') => (Some(go), body),
            _ => (None, text),
        };
        let (shape, derived) = self.shape(body, list, atomic)?;
        // A map with a named key type is named after its key and value types.
        let go = match go {
            Some(go) if go.ends_with(']') => format!("{go}{}", derived.trim_start_matches("map[string]")),
            Some(go) => go.to_owned(),
            None => derived,
        };
        let id = self.builder.add(Type { name: "".into(), go: go.into(), shape, defaults: None });
        self.anonymous.insert(key, id);
        Ok(id)
    }

    /// A shape and its Go name.
    fn shape(&mut self, text: &str, list: ListKind, atomic: bool) -> Result<(Shape, String), Error> {
        if let Some(item) = text.strip_prefix("[]") {
            let inner = self.ty(item, ListKind::Atomic, false)?;
            let go = format!("[]{}", self.builder.schema().get(inner).go);
            return Ok((Shape::List { of: inner, kind: list }, go));
        }
        if let Some(value) = text.strip_prefix("{}") {
            let inner = self.ty(value, ListKind::Atomic, false)?;
            let go = format!("map[string]{}", self.builder.schema().get(inner).go);
            return Ok((Shape::Map { of: inner, atomic }, go));
        }
        if text.contains('|') {
            let types = text.split('|').map(|t| self.ty(t, ListKind::Atomic, false)).collect::<Result<_, _>>()?;
            return Ok((Shape::AnyOf(types), String::new()));
        }
        let (shape, go) = match text {
            "any" => (Shape::Any, "interface {}"),
            "bool" => (Shape::Bool, "bool"),
            "int32" => (Shape::Int32, "int32"),
            "int64" => (Shape::Int64, "int64"),
            "double" => (Shape::Double, "float64"),
            "string" => (Shape::String, "string"),
            "bytes" => (Shape::Bytes, "[]uint8"),
            "time" => (Shape::Time, "v1.Time"),
            "microtime" => (Shape::MicroTime, "v1.MicroTime"),
            "duration" => (Shape::Duration, "v1.Duration"),
            "quantity" => (Shape::Quantity, "resource.Quantity"),
            "intorstring" => (Shape::IntOrString, "intstr.IntOrString"),
            _ => return Err(self.error("unknown type")),
        };
        Ok((shape, go.to_owned()))
    }
}
