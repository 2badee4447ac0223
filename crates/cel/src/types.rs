//! The checker's types.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// The type of an expression.
#[derive(Debug, Clone, PartialEq)]
pub enum Type {
    /// Known only when it runs; goes with everything.
    Dyn,
    /// Of an expression that is wrong already: nothing more is said of it.
    Error,
    /// `null`
    Null,
    /// `bool`
    Bool,
    /// 64 bits with a sign.
    Int,
    /// 64 bits without a sign.
    Uint,
    /// IEEE 754, 64 bits.
    Double,
    /// Unicode text.
    String,
    /// Bytes.
    Bytes,
    /// A length of time, in nanoseconds.
    Duration,
    /// A point in time.
    Timestamp,
    /// `list(T)`
    List(Arc<Type>),
    /// `map(K, V)`
    Map(Arc<Type>, Arc<Type>),
    /// The type of a type: `type(T)`, or `type` when it is not known of what.
    Type(Option<Arc<Type>>),
    /// Fields by name.
    Object(Arc<ObjectType>),
    /// A library's own, whose inside no expression reaches: `kubernetes.Quantity`, `optional_type(T)`.
    Opaque(&'static str, Arc<[Type]>),
    /// Stands for any one type in a function's signature, and for what is not known yet.
    Param(Arc<str>),
}

/// A type with fields. Its name tells it from others.
#[derive(Debug)]
pub struct ObjectType {
    /// What messages call it.
    pub name: Arc<str>,
    /// Its fields, as expressions name them.
    pub fields: BTreeMap<Arc<str>, Type>,
    /// Whether every other field is there too, of type `dyn`.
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

    /// `type(of)`
    #[must_use]
    pub fn type_of(of: Self) -> Self {
        Self::Type(Some(Arc::new(of)))
    }

    /// `optional_type(of)`
    #[must_use]
    pub fn optional(of: Self) -> Self {
        Self::Opaque(OPTIONAL, Arc::new([of]))
    }

    /// A library's own type.
    #[must_use]
    pub fn opaque(name: &'static str) -> Self {
        Self::Opaque(name, Arc::new([]))
    }

    /// A parameter of a signature.
    #[must_use]
    pub fn param(name: &str) -> Self {
        Self::Param(name.into())
    }

    /// What an optional type may hold.
    #[must_use]
    pub fn unwrap_optional(&self) -> Option<&Self> {
        match self {
            Self::Opaque(OPTIONAL, parameters) => parameters.first(),
            _ => None,
        }
    }

    /// Whether it goes with everything.
    #[must_use]
    pub fn is_dyn(&self) -> bool {
        matches!(self, Self::Dyn)
    }

    /// Whether nothing is to be said of it.
    pub(crate) fn is_dyn_or_error(&self) -> bool {
        matches!(self, Self::Dyn | Self::Error)
    }

    /// The name that `type(x)` has when it is printed, and that errors of evaluation give: parameters are left out.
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

/// As the checker's messages have it.
impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Error => f.write_str("!error!"),
            Self::Null => f.write_str("null"),
            Self::Duration => f.write_str("duration"),
            Self::Timestamp => f.write_str("timestamp"),
            Self::List(item) => write!(f, "list({item})"),
            Self::Map(key, value) => write!(f, "map({key}, {value})"),
            Self::Type(Some(of)) => write!(f, "type({of})"),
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
