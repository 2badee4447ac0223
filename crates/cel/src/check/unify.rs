//! Type unification, as in cel-go's checker.

use std::cell::Cell;
use std::collections::HashMap;
use std::sync::Arc;

use crate::types::Type;

/// The maximum number of type nodes built for one expression; far more than any real expression needs.
const MAX_TYPE_NODES: usize = 1_000_000;

/// The substitutions of type variables.
#[derive(Debug, Default)]
pub(super) struct Unifier {
    known: HashMap<Arc<str>, Type>,
    /// The previous value of each change, so that an attempt can be rolled back.
    journal: Vec<(Arc<str>, Option<Type>)>,
    fresh: usize,
    /// The number of type nodes built so far.
    made: Cell<usize>,
}

impl Unifier {
    /// A fresh type variable.
    pub(super) fn open(&mut self) -> Type {
        let name = format!("_var{}", self.fresh);
        self.fresh += 1;
        Type::param(&name)
    }

    /// Whether each `from` type is assignable to its `to` type. The substitutions are retained on success.
    pub(super) fn assignable<'t>(&mut self, pairs: impl IntoIterator<Item = (&'t Type, &'t Type)>) -> bool {
        self.journal.clear();
        if pairs.into_iter().all(|(from, to)| self.is_assignable(from, to)) {
            return true;
        }
        while let Some((name, before)) = self.journal.pop() {
            match before {
                Some(before) => self.known.insert(name, before),
                None => self.known.remove(&name),
            };
        }
        false
    }

    /// Applies the substitutions to `ty`. With `close`, unbound variables become `dyn`.
    pub(super) fn resolve(&self, ty: &Type, close: bool) -> Type {
        self.changed(ty, close).unwrap_or_else(|| ty.clone())
    }

    /// Whether the types exceeded the size limit, leaving some unresolved.
    pub(super) fn exceeded_limit(&self) -> bool {
        self.made.get() > MAX_TYPE_NODES
    }

    /// Like [`Self::resolve`], but returns `None` if nothing changes, so that the type stays shared. Macros can repeat
    /// an expression with a large type a hundred thousand times.
    fn changed(&self, ty: &Type, close: bool) -> Option<Type> {
        if self.exceeded_limit() {
            return None;
        }
        let made = match ty {
            Type::Param(name) => {
                return match self.known.get(name) {
                    Some(known) => Some(self.resolve(known, close)),
                    None => close.then_some(Type::Dyn),
                };
            }
            Type::List(item) => Type::list(self.changed(item, close)?),
            Type::Map(key, value) => {
                let flat = self.flat(key).filter(|flat| *flat != **key);
                let changed = (flat.or_else(|| self.changed(key, close)), self.changed(value, close));
                if let (None, None) = changed {
                    return None;
                }
                Type::map(changed.0.unwrap_or_else(|| (**key).clone()), changed.1.unwrap_or_else(|| (**value).clone()))
            }
            Type::Type(Some(of)) => Type::type_of(self.changed(of, close)?),
            Type::Opaque(name, parameters) => {
                let changed: Vec<Option<Type>> = parameters.iter().map(|of| self.changed(of, close)).collect();
                if changed.iter().all(Option::is_none) {
                    return None;
                }
                let all = changed.into_iter().zip(parameters.iter());
                Type::Opaque(name, all.map(|(changed, of)| changed.unwrap_or_else(|| of.clone())).collect())
            }
            _ => return None,
        };
        self.made.set(self.made.get() + 1);
        Some(made)
    }

    /// For a container type, returns it without its element types; `None` for other types.
    ///
    /// Containers are never keys at run time, and a key type is never inspected further. Without this, the type of `{a:
    /// a}`, where `a` is another such map, would double at each level.
    pub(super) fn flat(&self, ty: &Type) -> Option<Type> {
        match ty {
            Type::Param(name) => self.flat(self.known.get(name)?),
            Type::List(_) => Some(Type::list(Type::Dyn)),
            Type::Map(..) => Some(Type::map(Type::Dyn, Type::Dyn)),
            Type::Type(Some(_)) => Some(Type::type_of(Type::Dyn)),
            Type::Opaque(name, parameters) if !parameters.is_empty() => {
                Some(Type::Opaque(name, parameters.iter().map(|_| Type::Dyn).collect()))
            }
            _ => None,
        }
    }

    fn learn(&mut self, name: &Arc<str>, ty: Type) {
        let before = self.known.insert(name.clone(), ty);
        self.journal.push((name.clone(), before));
    }

    fn is_assignable(&mut self, from: &Type, to: &Type) -> bool {
        if let Type::Param(name) = to {
            match self.try_bind(from, to, name) {
                Fit::Yes => return true,
                Fit::KnownOtherwise => return false,
                Fit::No => {}
            }
        }
        if let Type::Param(name) = from {
            return self.try_bind(to, from, name) == Fit::Yes;
        }
        match (from, to) {
            (a, b) if a.is_dyn_or_error() || b.is_dyn_or_error() => true,
            (Type::Null, other) | (other, Type::Null) => nullable(other),
            (Type::Type(_), Type::Type(_)) => true,
            (Type::List(a), Type::List(b)) => self.is_assignable(a, b),
            (Type::Map(a, x), Type::Map(b, y)) => {
                let keys = match (self.flat(a), self.flat(b)) {
                    (Some(a), Some(b)) => self.is_assignable(&a, &b),
                    _ => self.is_assignable(a, b),
                };
                keys && self.is_assignable(x, y)
            }
            (Type::Opaque(a, x), Type::Opaque(b, y)) => {
                a == b && x.len() == y.len() && x.iter().zip(y.iter()).all(|(x, y)| self.is_assignable(x, y))
            }
            (a, b) => a == b,
        }
    }

    /// Whether the type parameter `param`, called `name`, can be bound to `ty`.
    fn try_bind(&mut self, ty: &Type, param: &Type, name: &Arc<str>) -> Fit {
        if ty == param {
            return Fit::Yes;
        }
        let Some(known) = self.known.get(name).cloned() else {
            if !self.free_of(param, ty) {
                return Fit::No;
            }
            self.learn(name, ty.clone());
            return Fit::Yes;
        };
        if *ty == known {
            return Fit::Yes;
        }
        if !self.is_assignable(ty, &known) {
            return Fit::KnownOtherwise;
        }
        let general = most_general(ty, &known).clone();
        if self.free_of(param, &general) {
            self.learn(name, general);
        }
        Fit::Yes
    }

    /// The occurs check: whether `param` does not appear in `ty`.
    fn free_of(&self, param: &Type, ty: &Type) -> bool {
        if param == ty {
            return false;
        }
        match ty {
            Type::Param(name) => self.known.get(name).is_none_or(|known| self.free_of(param, known)),
            Type::List(item) | Type::Type(Some(item)) => self.free_of(param, item),
            Type::Map(key, value) => {
                (self.flat(key).is_some() || self.free_of(param, key)) && self.free_of(param, value)
            }
            Type::Opaque(_, parameters) => parameters.iter().all(|parameter| self.free_of(param, parameter)),
            _ => true,
        }
    }
}

/// Whether a type parameter can be bound to a type.
#[derive(PartialEq, Eq)]
enum Fit {
    Yes,
    No,
    /// It is already bound to another type.
    KnownOtherwise,
}

/// Whether `null` is assignable to this type.
fn nullable(ty: &Type) -> bool {
    matches!(ty, Type::Null | Type::Opaque(..) | Type::Object(_) | Type::Duration | Type::Timestamp)
}

/// The more general of two compatible types.
pub(super) fn most_general<'t>(a: &'t Type, b: &'t Type) -> &'t Type {
    if is_less_specific(a, b) { a } else { b }
}

fn is_less_specific(a: &Type, b: &Type) -> bool {
    match (a, b) {
        (Type::Dyn | Type::Param(_), _) => true,
        (_, Type::Dyn | Type::Param(_)) => false,
        (Type::Opaque(a, x), Type::Opaque(b, y)) => {
            a == b && x.len() == y.len() && x.iter().zip(y.iter()).all(|(x, y)| is_less_specific(x, y))
        }
        (Type::List(a), Type::List(b)) => is_less_specific(a, b),
        (Type::Map(a, x), Type::Map(b, y)) => is_less_specific(a, b) && is_less_specific(x, y),
        (Type::Type(_), Type::Type(_)) => true,
        (a, b) => a == b,
    }
}

/// Unwraps an optional type, and returns whether it was optional.
pub(super) fn unwrapped(ty: &Type) -> (&Type, bool) {
    ty.unwrap_optional().map_or((ty, false), |of| (of, true))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_type_that_is_known_is_shared() {
        let types = Unifier::default();
        let known = Type::list(Type::map(Type::list(Type::Dyn), Type::optional(Type::Int)));
        let resolved = types.resolve(&known, true);
        let (Type::List(before), Type::List(after)) = (&known, &resolved) else { panic!("{resolved}") };
        assert!(Arc::ptr_eq(before, after));
    }
}
