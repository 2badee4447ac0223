//! Derives CEL types and size bounds from a schema, for type checking and cost estimation.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use trireme_cel::{ObjectType, Sizes, Type, escape};

use crate::apiextensions::Props;

/// The maximum request size in bytes, which bounds every value.
const MAX_REQUEST_BYTES: u64 = 3 * 1024 * 1024;
/// The minimum JSON size of a string and of a number, in bytes.
const MIN_STRING_BYTES: u64 = 2;
const MIN_NUMBER_BYTES: u64 = 1;
/// The maximum length of an object name, in characters.
const MAX_NAME_LEN: i64 = 253;

/// The CEL type and size bounds of a value.
#[derive(Debug, Clone)]
pub(crate) struct DeclType {
    pub(crate) ty: Type,
    /// The maximum number of characters, bytes, elements or entries; 0 for other types.
    max: u64,
    /// The minimum JSON size in bytes.
    min_size: u64,
    children: Children,
}

#[derive(Debug, Clone)]
enum Children {
    None,
    /// The elements of a list, or the values of a map.
    Element(Box<DeclType>),
    Fields(BTreeMap<Arc<str>, DeclType>),
}

impl DeclType {
    /// Derives the declaration from `props`; `None` if rules cannot see the value. `name` is the type's name in
    /// messages.
    pub(crate) fn new(props: &Props, is_root: bool, name: &str) -> Option<Self> {
        if props.int_or_string {
            let max = props.max_length.map_or(MAX_REQUEST_BYTES - 2, max_utf8_bytes);
            return Some(Self::scalar(Type::Dyn, max, 1));
        }
        match props.ty.as_str() {
            "array" => {
                let item = props.item()?;
                let item = Self::new(item, item.embedded, &format!("{name}.@idx"))?;
                let max = props.max_items.map_or((MAX_REQUEST_BYTES - 2) / (item.min_size + 1), non_negative);
                Some(Self {
                    ty: Type::list(item.ty.clone()),
                    max,
                    min_size: 2,
                    children: Children::Element(Box::new(item)),
                })
            }
            "object" => match props.additional() {
                Some(values) => {
                    let value = Self::new(values, values.embedded, &format!("{name}.@elem"))?;
                    // A key, its quotes, a colon and a comma.
                    let max = props.max_properties.map_or((MAX_REQUEST_BYTES - 2) / (value.min_size + 6), non_negative);
                    let ty = Type::map(Type::String, value.ty.clone());
                    Some(Self { ty, max, min_size: 2, children: Children::Element(Box::new(value)) })
                }
                None => Some(Self::object(props, is_root, name)),
            },
            "string" => Some(Self::string(props)),
            "boolean" => Some(Self::scalar(Type::Bool, 0, 4)),
            "number" => Some(Self::scalar(Type::Double, 0, MIN_NUMBER_BYTES)),
            "integer" => Some(Self::scalar(Type::Int, 0, MIN_NUMBER_BYTES)),
            _ => None,
        }
    }

    fn scalar(ty: Type, max: u64, min_size: u64) -> Self {
        Self { ty, max, min_size, children: Children::None }
    }

    fn string(props: &Props) -> Self {
        let max = match props.max_length {
            Some(max) => max_utf8_bytes(max),
            None => {
                let longest =
                    props.values.iter().filter_map(|value| value.as_str()).map(|text| text.len() as u64).max();
                longest.unwrap_or(MAX_REQUEST_BYTES - 2)
            }
        };
        match props.format.as_str() {
            "byte" => Self::scalar(
                Type::Bytes,
                props.max_length.map_or(MAX_REQUEST_BYTES - 2, non_negative),
                MIN_STRING_BYTES,
            ),
            "duration" => Self::scalar(Type::Duration, 32, 3),
            "date" => Self::scalar(Type::Timestamp, 12, 12),
            "date-time" => Self::scalar(Type::Timestamp, 32, 21),
            _ => Self::scalar(Type::String, max, MIN_STRING_BYTES),
        }
    }

    fn object(props: &Props, is_root: bool, name: &str) -> Self {
        let mut fields = BTreeMap::new();
        let mut min_size = 2;
        for (field, field_props) in &props.properties {
            let Some(escaped) = escape(field) else { continue };
            let Some(decl) = Self::new(field_props, field_props.embedded, &format!("{name}.{escaped}")) else {
                continue;
            };
            if props.required.contains(field) && field_props.default.is_none() {
                min_size += field.len() as u64 + decl.min_size + 4;
            }
            fields.insert(Arc::from(escaped), decl);
        }
        if is_root && !declares_type_and_object_meta(props) {
            let string = || Self::scalar(Type::String, MAX_REQUEST_BYTES - 2, MIN_STRING_BYTES);
            let name_fields = [("name", MAX_NAME_LEN), ("generateName", MAX_NAME_LEN - 1)].map(|(name, limit)| {
                let max_length =
                    props.properties.get("metadata").and_then(|metadata| metadata.properties.get(name)?.max_length);
                (
                    Arc::from(name),
                    Self::scalar(
                        Type::String,
                        max_utf8_bytes(max_length.unwrap_or(limit).min(limit)),
                        MIN_STRING_BYTES,
                    ),
                )
            });
            fields.insert("apiVersion".into(), string());
            fields.insert("kind".into(), string());
            fields.insert("metadata".into(), Self::fields(name_fields.into(), 2, &format!("{name}.metadata")));
        }
        Self::fields(fields, min_size, name)
    }

    fn fields(fields: BTreeMap<Arc<str>, Self>, min_size: u64, name: &str) -> Self {
        let types = fields.iter().map(|(field, decl)| (field.clone(), decl.ty.clone())).collect();
        let ty = Type::Object(Arc::new(ObjectType { name: name.into(), fields: types, open: false }));
        Self { ty, max: 0, min_size, children: Children::Fields(fields) }
    }

    /// The declaration of a list's elements or a map's values.
    pub(crate) fn element(&self) -> Option<&Self> {
        match &self.children {
            Children::Element(element) => Some(element),
            _ => None,
        }
    }

    /// The declaration of a field.
    pub(crate) fn field(&self, name: &str) -> Option<&Self> {
        match &self.children {
            Children::Fields(fields) => fields.get(escape(name)?.as_str()),
            _ => None,
        }
    }

    /// How many such values fit in one request, for when there is no other bound.
    pub(crate) fn max_cardinality(&self) -> u64 {
        MAX_REQUEST_BYTES / (self.min_size + 1)
    }
}

/// Size estimates for paths from `self` and `oldSelf`.
impl Sizes for DeclType {
    fn max(&self, path: &[Rc<str>]) -> Option<u64> {
        let mut current = self;
        for segment in path.iter().skip(1) {
            current = match (&current.children, &**segment) {
                (Children::Element(_), "@keys" | "@indices") => return Some(0),
                (Children::Element(element), _) => element,
                (Children::Fields(fields), segment) => fields.get(segment)?,
                (Children::None, _) => return None,
            };
        }
        Some(current.max)
    }
}

/// Whether a schema declares all the type and metadata fields that rules see on any object. If so, nothing is added, as
/// in upstream's `WithTypeAndObjectMeta`.
fn declares_type_and_object_meta(props: &Props) -> bool {
    let is_string = |path: &str| props.find(path, false).is_ok_and(|(found, _)| found.ty == "string");
    [".apiVersion", ".kind", ".metadata.name", ".metadata.generateName"].into_iter().all(is_string)
}

fn non_negative(value: i64) -> u64 {
    u64::try_from(value).unwrap_or(0)
}

/// A character takes up to four bytes.
fn max_utf8_bytes(characters: i64) -> u64 {
    non_negative(characters).saturating_mul(4)
}
