//! Derives CEL types and size bounds from a schema, for type checking and cost estimation.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use trireme_cel::{ObjectType, Sizes, Type, escape};

use crate::apiextensions::Props;

/// The maximum request size in bytes, which bounds every value.
const MAX_REQUEST: u64 = 3 * 1024 * 1024;
/// The minimum JSON size of a string and of a number, in bytes.
const TEXT: u64 = 2;
const NUMBER: u64 = 1;
/// The maximum length of an object name, in characters.
const MAX_NAME: i64 = 253;

/// The CEL type and size bounds of a value.
#[derive(Debug, Clone)]
pub(crate) struct Declared {
    pub(crate) ty: Type,
    /// The maximum number of characters, bytes, elements or entries; 0 for other types.
    max: u64,
    /// The minimum JSON size in bytes.
    smallest: u64,
    parts: Parts,
}

#[derive(Debug, Clone)]
enum Parts {
    None,
    /// The elements of a list, or the values of a map.
    Each(Box<Declared>),
    Fields(BTreeMap<Arc<str>, Declared>),
}

impl Declared {
    /// Derives the declaration from `props`; `None` if rules cannot see the value. `name` is the type's name in
    /// messages.
    pub(crate) fn new(props: &Props, is_root: bool, name: &str) -> Option<Self> {
        if props.int_or_string {
            let max = props.max_length.map_or(MAX_REQUEST - 2, four_bytes);
            return Some(Self::scalar(Type::Dyn, max, 1));
        }
        match props.ty.as_str() {
            "array" => {
                let item = props.item()?;
                let item = Self::new(item, item.embedded, &format!("{name}.@idx"))?;
                let max = props.max_items.map_or((MAX_REQUEST - 2) / (item.smallest + 1), bounded);
                Some(Self { ty: Type::list(item.ty.clone()), max, smallest: 2, parts: Parts::Each(Box::new(item)) })
            }
            "object" => match props.additional() {
                Some(values) => {
                    let value = Self::new(values, values.embedded, &format!("{name}.@elem"))?;
                    // A key, its quotes, a colon and a comma.
                    let max = props.max_properties.map_or((MAX_REQUEST - 2) / (value.smallest + 6), bounded);
                    let ty = Type::map(Type::String, value.ty.clone());
                    Some(Self { ty, max, smallest: 2, parts: Parts::Each(Box::new(value)) })
                }
                None => Some(Self::object(props, is_root, name)),
            },
            "string" => Some(Self::text(props)),
            "boolean" => Some(Self::scalar(Type::Bool, 0, 4)),
            "number" => Some(Self::scalar(Type::Double, 0, NUMBER)),
            "integer" => Some(Self::scalar(Type::Int, 0, NUMBER)),
            _ => None,
        }
    }

    fn scalar(ty: Type, max: u64, smallest: u64) -> Self {
        Self { ty, max, smallest, parts: Parts::None }
    }

    fn text(props: &Props) -> Self {
        let max = match props.max_length {
            Some(max) => four_bytes(max),
            None => {
                let longest =
                    props.values.iter().filter_map(|value| value.as_str()).map(|text| text.len() as u64).max();
                longest.unwrap_or(MAX_REQUEST - 2)
            }
        };
        match props.format.as_str() {
            "byte" => Self::scalar(Type::Bytes, props.max_length.map_or(MAX_REQUEST - 2, bounded), TEXT),
            "duration" => Self::scalar(Type::Duration, 32, 3),
            "date" => Self::scalar(Type::Timestamp, 12, 12),
            "date-time" => Self::scalar(Type::Timestamp, 32, 21),
            _ => Self::scalar(Type::String, max, TEXT),
        }
    }

    fn object(props: &Props, is_root: bool, name: &str) -> Self {
        let mut fields = BTreeMap::new();
        let mut smallest = 2;
        for (field, props_of) in &props.properties {
            let Some(escaped) = escape(field) else { continue };
            let Some(declared) = Self::new(props_of, props_of.embedded, &format!("{name}.{escaped}")) else { continue };
            if props.required.contains(field) && props_of.default.is_none() {
                smallest += field.len() as u64 + declared.smallest + 4;
            }
            fields.insert(Arc::from(escaped), declared);
        }
        if is_root && !declares_identity(props) {
            let text = || Self::scalar(Type::String, MAX_REQUEST - 2, TEXT);
            let named = [("name", MAX_NAME), ("generateName", MAX_NAME - 1)].map(|(name, most)| {
                let own =
                    props.properties.get("metadata").and_then(|metadata| metadata.properties.get(name)?.max_length);
                (Arc::from(name), Self::scalar(Type::String, four_bytes(own.unwrap_or(most).min(most)), TEXT))
            });
            fields.insert("apiVersion".into(), text());
            fields.insert("kind".into(), text());
            fields.insert("metadata".into(), Self::fields(named.into(), 2, &format!("{name}.metadata")));
        }
        Self::fields(fields, smallest, name)
    }

    fn fields(fields: BTreeMap<Arc<str>, Self>, smallest: u64, name: &str) -> Self {
        let types = fields.iter().map(|(field, declared)| (field.clone(), declared.ty.clone())).collect();
        let ty = Type::Object(Arc::new(ObjectType { name: name.into(), fields: types, open: false }));
        Self { ty, max: 0, smallest, parts: Parts::Fields(fields) }
    }

    /// The declaration of a list's elements or a map's values.
    pub(crate) fn each(&self) -> Option<&Self> {
        match &self.parts {
            Parts::Each(each) => Some(each),
            _ => None,
        }
    }

    /// The declaration of a field.
    pub(crate) fn field(&self, name: &str) -> Option<&Self> {
        match &self.parts {
            Parts::Fields(fields) => fields.get(escape(name)?.as_str()),
            _ => None,
        }
    }

    /// How many such values fit in one request, for when there is no other bound.
    pub(crate) fn most_often(&self) -> u64 {
        MAX_REQUEST / (self.smallest + 1)
    }
}

/// Size estimates for paths from `self` and `oldSelf`.
impl Sizes for Declared {
    fn max(&self, path: &[Rc<str>]) -> Option<u64> {
        let mut at = self;
        for step in path.iter().skip(1) {
            at = match (&at.parts, &**step) {
                (Parts::Each(_), "@keys" | "@indices") => return Some(0),
                (Parts::Each(each), _) => each,
                (Parts::Fields(fields), step) => fields.get(step)?,
                (Parts::None, _) => return None,
            };
        }
        Some(at.max)
    }
}

/// Whether a schema declares all the type and metadata fields that rules see on any object. If so, nothing is added, as
/// in upstream's `WithTypeAndObjectMeta`.
fn declares_identity(props: &Props) -> bool {
    let is_text = |path: &str| props.find(path, false).is_ok_and(|(found, _)| found.ty == "string");
    [".apiVersion", ".kind", ".metadata.name", ".metadata.generateName"].into_iter().all(is_text)
}

fn bounded(value: i64) -> u64 {
    u64::try_from(value).unwrap_or(0)
}

/// A character takes up to four bytes.
fn four_bytes(characters: i64) -> u64 {
    bounded(characters).saturating_mul(4)
}
