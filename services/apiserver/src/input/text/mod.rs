//! JSON that preserves key order, for the messages in which clients see that order: strict decoding errors, and the
//! result of a rejected patch.
//!
//! Upstream decodes and patches JSON text. Its encoder writes fields in declaration order, a patch sorts the maps that
//! it visits, and strict decoding reports errors in reading order.

mod patch;
mod strict_errors;

use std::fmt;

use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Number, Value};
use trireme_machinery::go;
use trireme_machinery::schema::{Schema, Shape, TypeId};

pub(crate) use strict_errors::sort_errors;

/// A value whose maps preserve order and may have duplicate keys.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum OrderedJson {
    /// Anything but a map or a list.
    Scalar(Value),
    /// A map.
    Map(Vec<(String, OrderedJson)>),
    /// A list.
    List(Vec<OrderedJson>),
}

// === impl OrderedJson ===

impl OrderedJson {
    /// Parses JSON. Returns `None` if it is invalid, or nested too deeply for its order to matter to a client.
    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        serde_json::from_slice(text).ok()
    }

    /// Orders an object as upstream encodes it: struct fields in declaration order, and map keys sorted.
    pub(crate) fn from_value(value: &Value, schema: &Schema, ty: Option<TypeId>) -> Self {
        match value {
            Value::Array(list) => {
                let ty = ty.and_then(|ty| item_type(schema, ty));
                Self::List(list.iter().map(|item| Self::from_value(item, schema, ty)).collect())
            }
            Value::Object(map) => {
                let fields = ty.map(|ty| declared_fields(schema, ty)).unwrap_or_default();
                let child = |key: &str| ty.and_then(|ty| child_type(schema, ty, key));
                let mut entries: Vec<(String, Self)> = Vec::with_capacity(map.len());
                let declared = fields.iter().filter_map(|name| map.get_key_value(*name));
                let rest = map.iter().filter(|(key, _)| !fields.contains(&key.as_str()));
                for (key, value) in declared.chain(rest) {
                    entries.push((key.clone(), Self::from_value(value, schema, child(key))));
                }
                Self::Map(entries)
            }
            scalar => Self::Scalar(scalar.clone()),
        }
    }

    /// Serializes compactly, as Go's encoder does.
    pub(crate) fn to_json(&self) -> String {
        let mut out = String::new();
        self.write(&mut out);
        out
    }

    fn write(&self, out: &mut String) {
        match self {
            Self::Scalar(value) => out.push_str(&go::json(value)),
            Self::List(list) => {
                out.push('[');
                for (i, item) in list.iter().enumerate() {
                    if i > 0 {
                        out.push(',');
                    }
                    item.write(out);
                }
                out.push(']');
            }
            Self::Map(entries) => {
                out.push('{');
                for (i, (key, value)) in entries.iter().enumerate() {
                    if i > 0 {
                        out.push(',');
                    }
                    out.push_str(&go::json(&Value::String(key.clone())));
                    out.push(':');
                    value.write(out);
                }
                out.push('}');
            }
        }
    }
}

/// The shapes that a value of this type may have.
fn shapes(schema: &Schema, ty: TypeId) -> Vec<TypeId> {
    match schema.shape(ty) {
        Shape::AnyOf(types) => types.clone(),
        _ => vec![ty],
    }
}

/// The type of the items of a list.
fn item_type(schema: &Schema, ty: TypeId) -> Option<TypeId> {
    shapes(schema, ty).into_iter().find_map(|ty| match schema.shape(ty) {
        Shape::List { of: item, .. } => Some(*item),
        _ => None,
    })
}

/// The fields of an object, in declaration order.
fn declared_fields(schema: &Schema, ty: TypeId) -> Vec<&str> {
    let object = shapes(schema, ty).into_iter().find_map(|ty| match schema.shape(ty) {
        Shape::Object(object) => Some(object),
        _ => None,
    });
    object.map(|object| object.fields.iter().map(|field| &*field.name).collect()).unwrap_or_default()
}

fn child_type(schema: &Schema, ty: TypeId, key: &str) -> Option<TypeId> {
    shapes(schema, ty).into_iter().find_map(|ty| schema.child(ty, key))
}

impl<'de> Deserialize<'de> for OrderedJson {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(OrderedJsonVisitor)
    }
}

struct OrderedJsonVisitor;

impl<'de> Visitor<'de> for OrderedJsonVisitor {
    type Value = OrderedJson;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any JSON value")
    }

    fn visit_unit<E: Error>(self) -> Result<OrderedJson, E> {
        Ok(OrderedJson::Scalar(Value::Null))
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<OrderedJson, E> {
        Ok(OrderedJson::Scalar(value.into()))
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<OrderedJson, E> {
        Ok(OrderedJson::Scalar(value.into()))
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<OrderedJson, E> {
        Ok(OrderedJson::Scalar(value.into()))
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<OrderedJson, E> {
        Ok(OrderedJson::Scalar(Number::from_f64(value).map_or(Value::Null, Value::Number)))
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<OrderedJson, E> {
        Ok(OrderedJson::Scalar(value.into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<OrderedJson, A::Error> {
        let mut list = Vec::new();
        while let Some(item) = items.next_element()? {
            list.push(item);
        }
        Ok(OrderedJson::List(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<OrderedJson, A::Error> {
        let mut map = Vec::new();
        while let Some(entry) = entries.next_entry()? {
            map.push(entry);
        }
        Ok(OrderedJson::Map(map))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use trireme_kinds::Registry;

    use super::*;

    #[test]
    fn preserves_order_and_serializes_like_go() {
        let text = r#"{"b":[1,-2,1.5,null,true],"a":{"z":"<&>","b":{}},"b":"again"}"#;
        let expected = text.replace("<&>", "\\u003c\\u0026\\u003e");
        assert_eq!(OrderedJson::parse(text.as_bytes()).unwrap().to_json(), expected);
        assert_eq!(OrderedJson::parse(b"{nope"), None);
        assert_eq!(OrderedJson::parse("[".repeat(100_000).as_bytes()), None);
    }

    /// The order of k8s.io/api's structs.
    #[test]
    fn fields_are_in_declaration_order() {
        let kind = Registry::builtin().by_kind("autoscaling", "v1", "HorizontalPodAutoscaler").unwrap();
        let object = json!({
            "apiVersion": "autoscaling/v1",
            "kind": "HorizontalPodAutoscaler",
            "metadata": {"annotations": {"b": "", "a": ""}, "name": "web", "labels": {}, "namespace": "n"},
            "spec": {"maxReplicas": 3, "minReplicas": 1, "scaleTargetRef": {"apiVersion": "v1", "kind": "K", "name": "n"}},
        });
        assert_eq!(
            OrderedJson::from_value(&object, &kind.schema, Some(kind.ty)).to_json(),
            "{\"kind\":\"HorizontalPodAutoscaler\",\"apiVersion\":\"autoscaling/v1\",\
             \"metadata\":{\"name\":\"web\",\"namespace\":\"n\",\"labels\":{},\"annotations\":{\"a\":\"\",\"b\":\"\"}},\
             \"spec\":{\"scaleTargetRef\":{\"kind\":\"K\",\"name\":\"n\",\"apiVersion\":\"v1\"},\
             \"minReplicas\":1,\"maxReplicas\":3}}"
        );
    }
}
