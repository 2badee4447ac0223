//! Run-time values. They are cheap to clone, since large ones are shared.

mod compare;
mod index;
mod json;
mod list;
mod map;
mod opaque;

use std::fmt;
use std::sync::Arc;

use jiff::Timestamp;

use crate::error::Error;
use crate::types::Type;

pub(crate) use index::Index;
pub use json::{from_json, to_json};
pub use list::{List, ListKind};
pub use map::{Key, Map};
pub use opaque::{Fields, Named, Opaque};

/// A value.
#[derive(Debug, Clone)]
pub enum Value {
    /// `null`
    Null,
    /// `true` or `false`
    Bool(bool),
    /// A signed integer.
    Int(i64),
    /// An unsigned integer: `1u`.
    Uint(u64),
    /// A floating-point number.
    Double(f64),
    /// Text.
    String(Arc<str>),
    /// Bytes: `b'…'`.
    Bytes(Arc<[u8]>),
    /// A duration in nanoseconds.
    Duration(i64),
    /// A point in time.
    Timestamp(Timestamp),
    /// A list.
    List(List),
    /// A map, or an object whose keys are its fields.
    Map(Map),
    /// A value that may be missing.
    Optional(Option<Arc<Value>>),
    /// A type.
    Type(Type),
    /// An opaque library value.
    Opaque(Arc<dyn Opaque>),
    /// Lazily computed fields.
    Fields(Arc<dyn Fields>),
}

impl Value {
    /// Text.
    pub fn string(text: impl Into<Arc<str>>) -> Self {
        Self::String(text.into())
    }

    /// A plain list.
    #[must_use]
    pub fn list(items: Vec<Self>) -> Self {
        Self::List(List::new(items))
    }

    /// An optional that holds `value`.
    #[must_use]
    pub fn some(value: Self) -> Self {
        Self::Optional(Some(Arc::new(value)))
    }

    /// An opaque library value.
    pub fn opaque(value: impl Opaque) -> Self {
        Self::Opaque(Arc::new(value))
    }

    /// Its run-time type, without the element or field types of lists, maps and objects.
    #[must_use]
    pub fn type_of(&self) -> Type {
        match self {
            Self::Null => Type::Null,
            Self::Bool(_) => Type::Bool,
            Self::Int(_) => Type::Int,
            Self::Uint(_) => Type::Uint,
            Self::Double(_) => Type::Double,
            Self::String(_) => Type::String,
            Self::Bytes(_) => Type::Bytes,
            Self::Duration(_) => Type::Duration,
            Self::Timestamp(_) => Type::Timestamp,
            Self::List(_) => Type::list(Type::Dyn),
            Self::Map(map) => match map.object_type() {
                Some(object) => Type::Object(object.clone()),
                None => Type::map(Type::Dyn, Type::Dyn),
            },
            Self::Optional(_) => Type::optional(Type::Dyn),
            Self::Type(_) => Type::Type(None),
            Self::Opaque(value) => Type::opaque(value.type_name()),
            Self::Fields(_) => Type::map(Type::String, Type::Dyn),
        }
    }

    /// Its size for cost purposes: characters, bytes, elements or entries, and 1 for anything else.
    #[must_use]
    pub fn size(&self) -> u64 {
        let size = match self {
            Self::String(text) => text.chars().count(),
            Self::Bytes(bytes) => bytes.len(),
            Self::List(list) => list.len(),
            Self::Map(map) => map.len(),
            Self::Optional(Some(value)) => return value.size(),
            Self::Opaque(value) => return value.size(),
            _ => 1,
        };
        size as u64
    }

    /// Its approximate serialized size in bytes. A shared part counts each time it appears.
    pub(crate) fn weight(&self) -> u64 {
        match self {
            Self::String(text) => text.len() as u64 + 1,
            Self::Bytes(bytes) => bytes.len() as u64 + 1,
            Self::List(list) => list.weight(),
            Self::Map(map) => map.weight(),
            Self::Optional(Some(value)) => value.weight().saturating_add(1),
            _ => 1,
        }
    }

    /// Its nesting depth.
    pub(crate) fn height(&self) -> usize {
        match self {
            Self::List(list) => list.height(),
            Self::Map(map) => map.height(),
            Self::Optional(Some(value)) => 1 + value.height(),
            _ => 0,
        }
    }

    /// Whether it is its type's zero value.
    #[must_use]
    pub fn is_zero(&self) -> bool {
        match self {
            Self::Null | Self::Optional(None) => true,
            Self::Bool(value) => !value,
            Self::Int(value) | Self::Duration(value) => *value == 0,
            Self::Uint(value) => *value == 0,
            Self::Double(value) => *value == 0.0,
            Self::String(text) => text.is_empty(),
            Self::Bytes(bytes) => bytes.is_empty(),
            Self::List(list) => list.is_empty(),
            Self::Map(map) => map.is_empty(),
            Self::Timestamp(_) | Self::Optional(_) | Self::Type(_) | Self::Opaque(_) | Self::Fields(_) => false,
        }
    }

    /// The value as a string.
    pub fn as_str(&self) -> Result<&str, Error> {
        match self {
            Self::String(text) => Ok(text),
            _ => Err(Error::no_such_overload()),
        }
    }

    /// The value as a boolean.
    pub fn as_bool(&self) -> Result<bool, Error> {
        match self {
            Self::Bool(value) => Ok(*value),
            _ => Err(Error::no_such_overload()),
        }
    }

    /// The value as a list.
    pub fn as_list(&self) -> Result<&List, Error> {
        match self {
            Self::List(list) => Ok(list),
            _ => Err(Error::no_such_overload()),
        }
    }

    /// The value as an opaque library value.
    pub fn as_opaque<T: Opaque>(&self) -> Result<&T, Error> {
        match self {
            Self::Opaque(value) => value.as_any().downcast_ref().ok_or_else(Error::no_such_overload),
            _ => Err(Error::no_such_overload()),
        }
    }
}

impl From<bool> for Value {
    fn from(value: bool) -> Self {
        Self::Bool(value)
    }
}

impl From<i64> for Value {
    fn from(value: i64) -> Self {
        Self::Int(value)
    }
}

impl From<&str> for Value {
    fn from(value: &str) -> Self {
        Self::String(value.into())
    }
}

/// Formats a value as it appears in messages.
impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => f.write_str("null"),
            Self::Bool(value) => write!(f, "{value}"),
            Self::Int(value) => write!(f, "{value}"),
            Self::Uint(value) => write!(f, "{value}"),
            Self::Double(value) => f.write_str(&trireme_machinery::go::float(*value)),
            Self::String(text) => f.write_str(text),
            Self::Bytes(bytes) => f.write_str(&String::from_utf8_lossy(bytes)),
            Self::Duration(nanoseconds) => f.write_str(&format_seconds(*nanoseconds)),
            Self::Timestamp(at) => write!(f, "{at}"),
            Self::List(list) => {
                f.write_str("[")?;
                for (i, item) in list.iter().enumerate() {
                    write!(f, "{}{item}", if i == 0 { "" } else { ", " })?;
                }
                f.write_str("]")
            }
            Self::Map(map) => {
                f.write_str("{")?;
                for (i, (key, value)) in map.iter().enumerate() {
                    write!(f, "{}{key}: {value}", if i == 0 { "" } else { ", " })?;
                }
                f.write_str("}")
            }
            Self::Optional(None) => f.write_str("optional.none()"),
            Self::Optional(Some(value)) => write!(f, "optional({value})"),
            Self::Type(ty) => f.write_str(ty.name()),
            Self::Opaque(value) => f.write_str(value.type_name()),
            Self::Fields(_) => f.write_str("map"),
        }
    }
}

/// Formats a duration as seconds, with as many digits as needed.
pub(crate) fn format_seconds(nanoseconds: i64) -> String {
    let sign = if nanoseconds < 0 { "-" } else { "" };
    let (seconds, nanos) = (nanoseconds.unsigned_abs() / 1_000_000_000, nanoseconds.unsigned_abs() % 1_000_000_000);
    if nanos == 0 {
        return format!("{sign}{seconds}s");
    }
    let fraction = format!("{nanos:09}");
    format!("{sign}{seconds}.{}s", fraction.trim_end_matches('0'))
}
