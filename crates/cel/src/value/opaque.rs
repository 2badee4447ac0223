//! Opaque values of extension libraries.

use std::any::Any;
use std::fmt::Debug;

use super::Value;
use crate::error::Error;
use crate::meter::Meter;

/// A library value that only that library's functions can inspect. Every [`Named`] type implements it.
pub trait Opaque: Any + Debug + Send + Sync {
    /// The name of its type, as in `kubernetes.Quantity`.
    fn type_name(&self) -> &'static str;

    /// Its size for cost purposes.
    fn size(&self) -> u64;

    /// Whether it equals another value of its type.
    fn equals(&self, other: &dyn Opaque) -> bool;

    /// Allows libraries to downcast it.
    fn as_any(&self) -> &dyn Any;
}

/// The trait that a library implements to make its values [`Opaque`].
pub trait Named: Any + Debug + PartialEq + Send + Sync {
    /// The name of its type, as in `kubernetes.Quantity`.
    fn type_name(&self) -> &'static str;

    /// Its size for cost purposes.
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

/// Fields that are computed only when an expression accesses them.
pub trait Fields: Debug + Send + Sync {
    /// The field's value, charged to `meter`; `None` if there is no such field.
    fn get(&self, field: &str, meter: &mut Meter) -> Option<Result<Value, Error>>;
}
