//! Opaque values of extension libraries.

use std::any::Any;
use std::fmt::Debug;

use super::Value;
use crate::error::Error;
use crate::meter::Meter;

/// A value of a library: only its functions look into it. Whatever is [`Named`] is one.
pub trait Opaque: Any + Debug + Send + Sync {
    /// The name of its type, as in `kubernetes.Quantity`.
    fn type_name(&self) -> &'static str;

    /// How much there is of it, as costs count.
    fn size(&self) -> u64;

    /// Whether it is the same as another of its type.
    fn equals(&self, other: &dyn Opaque) -> bool;

    /// For libraries that look for their own.
    fn as_any(&self) -> &dyn Any;
}

/// What a library says of its values to make them [`Opaque`].
pub trait Named: Any + Debug + PartialEq + Send + Sync {
    /// The name of its type, as in `kubernetes.Quantity`.
    fn type_name(&self) -> &'static str;

    /// How much there is of it, as costs count.
    fn size(&self) -> u64 {
        1
    }
}

impl<T: Named> Opaque for T {
    fn type_name(&self) -> &'static str {
        Named::type_name(self)
    }

    fn size(&self) -> u64 {
        Named::size(self)
    }

    fn equals(&self, other: &dyn Opaque) -> bool {
        other.as_any().downcast_ref::<Self>().is_some_and(|other| self == other)
    }

    fn as_any(&self) -> &dyn Any {
        self
    }
}

/// Fields that are computed when an expression asks for them, and not before.
pub trait Fields: Debug + Send + Sync {
    /// The field's value, paid for from `meter`; none if there is no such field.
    fn get(&self, field: &str, meter: &mut Meter) -> Option<Result<Value, Error>>;
}
