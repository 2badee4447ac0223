//! The checker's types.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// The type of an expression.
#[derive(Debug, Clone, PartialEq)]
pub enum Type {
    /// Known only at run time; compatible with every type.
    Dyn,
    /// The type of an expression that already has an error, which suppresses further errors.
    Error,
    /// `null`
    Null,
    /// `bool`
    Bool,
    /// A signed 64-bit integer.
    Int,
    /// An unsigned 64-bit integer.
    Uint,
    /// IEEE 754, 64 bits.
    Double,
    /// Unicode text.
    String,
    /// Bytes.
    Bytes,
    /// A duration, in nanoseconds.
    Duration,
    /// A point in time.
    Timestamp,
    /// `list(T)`
    List(Arc<Type>),
    /// `map(K, V)`
    Map(Arc<Type>, Arc<Type>),
    /// The type of a type: `type(T)`, or `type` if `T` is unknown.
    Type(Option<Arc<Type>>),
    /// An object with named fields.
    Object(Arc<ObjectType>),
    /// An opaque library type: `kubernetes.Quantity`, `optional_type(T)`.
    Opaque(&'static str, Arc<[Type]>),
    /// A type parameter in a function's signature, or a type variable that is not inferred yet.
    Param(Arc<str>),
}

/// An object type, identified by its name.
#[derive(Debug)]
pub struct ObjectType {
    /// Its name in messages.
    pub name: Arc<str>,
    /// Its fields, as expressions name them.
    pub fields: BTreeMap<Arc<str>, Type>,
    /// Whether any other field is also allowed, with type `dyn`.
    pub open: bool,
}

impl PartialEq for ObjectType {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl ObjectType {
    /// The type of a field, if there is one.
    #[must_use]
    pub fn field(&self, name: &str) -> Option<Type> {
        self.fields.get(name).cloned().or_else(|| self.open.then_some(Type::Dyn))
    }
}

/// The name of the type of optional values.
pub(crate) const OPTIONAL: &str = "optional_type";

impl Type {
    /// `list(item)`
    #[must_use]
    pub fn list(item: Self) -> Self {
        Self::List(Arc::new(item))
    }

    /// `map(key, value)`
    #[must_use]
    pub fn map(key: Self, value: Self) -> Self {
        Self::Map(Arc::new(key), Arc::new(value))
    }

    /// `type(inner)`
    #[must_use]
    pub fn type_of(inner: Self) -> Self {
        Self::Type(Some(Arc::new(inner)))
    }

    /// `optional_type(inner)`
    #[must_use]
    pub fn optional(inner: Self) -> Self {
        Self::Opaque(OPTIONAL, Arc::new([inner]))
    }

    /// An opaque library type.
    #[must_use]
    pub fn opaque(name: &'static str) -> Self {
        Self::Opaque(name, Arc::new([]))
    }

    /// A type parameter.
    #[must_use]
    pub fn param(name: &str) -> Self {
        Self::Param(name.into())
    }

    /// The type that an optional wraps.
    #[must_use]
    pub fn unwrap_optional(&self) -> Option<&Self> {
        match self {
            Self::Opaque(OPTIONAL, parameters) => parameters.first(),
            _ => None,
        }
    }

    /// Whether it is compatible with every type.
    #[must_use]
    pub fn is_dyn(&self) -> bool {
        matches!(self, Self::Dyn)
    }

    /// Whether it is `dyn` or an error, so that no type errors are reported for it.
    pub(crate) fn is_dyn_or_error(&self) -> bool {
        matches!(self, Self::Dyn | Self::Error)
    }

    /// The name without type parameters, as `type(x)` prints it and as evaluation errors show it.
    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            Self::Dyn => "dyn",
            Self::Error => "error",
            Self::Null => "null_type",
            Self::Bool => "bool",
            Self::Int => "int",
            Self::Uint => "uint",
            Self::Double => "double",
            Self::String => "string",
            Self::Bytes => "bytes",
            Self::Duration => "google.protobuf.Duration",
            Self::Timestamp => "google.protobuf.Timestamp",
            Self::List(_) => "list",
            Self::Map(..) => "map",
            Self::Type(_) => "type",
            Self::Object(object) => &object.name,
            Self::Opaque(name, _) => name,
            Self::Param(name) => name,
        }
    }
}

/// Formats as in the checker's messages.
impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Error => f.write_str("!error!"),
            Self::Null => f.write_str("null"),
            Self::Duration => f.write_str("duration"),
            Self::Timestamp => f.write_str("timestamp"),
            Self::List(item) => write!(f, "list({item})"),
            Self::Map(key, value) => write!(f, "map({key}, {value})"),
            Self::Type(Some(inner)) => write!(f, "type({inner})"),
            Self::Opaque(name, parameters) if !parameters.is_empty() => {
                write!(f, "{name}(")?;
                for (i, parameter) in parameters.iter().enumerate() {
                    write!(f, "{}{parameter}", if i == 0 { "" } else { ", " })?;
                }
                f.write_str(")")
            }
            _ => f.write_str(self.name()),
        }
    }
}
