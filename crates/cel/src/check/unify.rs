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
    substitutions: HashMap<Arc<str>, Type>,
    /// The previous value of each change, so that an attempt can be rolled back.
    journal: Vec<(Arc<str>, Option<Type>)>,
    next_var: usize,
    /// The number of type nodes built so far.
    nodes_built: Cell<usize>,
}

impl Unifier {
    /// A fresh type variable.
    pub(super) fn fresh_var(&mut self) -> Type {
        let name = format!("_var{}", self.next_var);
        self.next_var += 1;
        Type::param(&name)
    }

    /// Whether each `from` type is assignable to its `to` type. The substitutions are retained on success.
    pub(super) fn try_assign_all<'t>(&mut self, pairs: impl IntoIterator<Item = (&'t Type, &'t Type)>) -> bool {
        self.journal.clear();
        if pairs.into_iter().all(|(from, to)| self.is_assignable(from, to)) {
            return true;
        }
        while let Some((name, previous)) = self.journal.pop() {
            match previous {
                Some(previous) => self.substitutions.insert(name, previous),
                None => self.substitutions.remove(&name),
            };
        }
        false
    }

    /// Applies the substitutions to `ty`. With `finalize`, unbound variables become `dyn`.
    pub(super) fn resolve(&self, ty: &Type, finalize: bool) -> Type {
        self.substitute(ty, finalize).unwrap_or_else(|| ty.clone())
    }

    /// Whether the types exceeded the size limit, leaving some unresolved.
    pub(super) fn exceeded_limit(&self) -> bool {
        self.nodes_built.get() > MAX_TYPE_NODES
    }

    /// Like [`Self::resolve`], but returns `None` if nothing changes, so that the type stays shared. Macros can repeat
    /// an expression with a large type a hundred thousand times.
    fn substitute(&self, ty: &Type, finalize: bool) -> Option<Type> {
        if self.exceeded_limit() {
            return None;
        }
        let substituted = match ty {
            Type::Param(name) => {
                return match self.substitutions.get(name) {
                    Some(bound) => Some(self.resolve(bound, finalize)),
                    None => finalize.then_some(Type::Dyn),
                };
            }
            Type::List(item) => Type::list(self.substitute(item, finalize)?),
            Type::Map(key, value) => {
                let erased = self.erase_elements(key).filter(|erased| *erased != **key);
                let changed = (erased.or_else(|| self.substitute(key, finalize)), self.substitute(value, finalize));
                if let (None, None) = changed {
                    return None;
                }
                Type::map(changed.0.unwrap_or_else(|| (**key).clone()), changed.1.unwrap_or_else(|| (**value).clone()))
            }
            Type::Type(Some(inner)) => Type::type_of(self.substitute(inner, finalize)?),
            Type::Opaque(name, parameters) => {
                let changed: Vec<Option<Type>> =
                    parameters.iter().map(|inner| self.substitute(inner, finalize)).collect();
                if changed.iter().all(Option::is_none) {
                    return None;
                }
                let pairs = changed.into_iter().zip(parameters.iter());
                Type::Opaque(name, pairs.map(|(changed, inner)| changed.unwrap_or_else(|| inner.clone())).collect())
            }
            _ => return None,
        };
        self.nodes_built.set(self.nodes_built.get() + 1);
        Some(substituted)
    }

    /// For a container type, returns it without its element types; `None` for other types.
    ///
    /// Containers are never keys at run time, and a key type is never inspected further. Without this, the type of a
    /// map literal whose key and value are both another such map would double at each level.
    pub(super) fn erase_elements(&self, ty: &Type) -> Option<Type> {
        match ty {
            Type::Param(name) => self.erase_elements(self.substitutions.get(name)?),
            Type::List(_) => Some(Type::list(Type::Dyn)),
            Type::Map(..) => Some(Type::map(Type::Dyn, Type::Dyn)),
            Type::Type(Some(_)) => Some(Type::type_of(Type::Dyn)),
            Type::Opaque(name, parameters) if !parameters.is_empty() => {
                Some(Type::Opaque(name, parameters.iter().map(|_| Type::Dyn).collect()))
            }
            _ => None,
        }
    }

    fn bind(&mut self, name: &Arc<str>, ty: Type) {
        let previous = self.substitutions.insert(name.clone(), ty);
        self.journal.push((name.clone(), previous));
    }

    fn is_assignable(&mut self, from: &Type, to: &Type) -> bool {
        if let Type::Param(name) = to {
            match self.try_bind(from, to, name) {
                BindResult::Bound => return true,
                BindResult::Conflict => return false,
                BindResult::Occurs => {}
            }
        }
        if let Type::Param(name) = from {
            return self.try_bind(to, from, name) == BindResult::Bound;
        }
        match (from, to) {
            (a, b) if a.is_dyn_or_error() || b.is_dyn_or_error() => true,
            (Type::Null, other) | (other, Type::Null) => is_nullable(other),
            (Type::Type(_), Type::Type(_)) => true,
            (Type::List(a), Type::List(b)) => self.is_assignable(a, b),
            (Type::Map(a, x), Type::Map(b, y)) => {
                let keys_assignable = match (self.erase_elements(a), self.erase_elements(b)) {
                    (Some(a), Some(b)) => self.is_assignable(&a, &b),
                    _ => self.is_assignable(a, b),
                };
                keys_assignable && self.is_assignable(x, y)
            }
            (Type::Opaque(a, x), Type::Opaque(b, y)) => {
                a == b && x.len() == y.len() && x.iter().zip(y.iter()).all(|(x, y)| self.is_assignable(x, y))
            }
            (a, b) => a == b,
        }
    }

    /// Whether the type parameter `param`, called `name`, can be bound to `ty`.
    fn try_bind(&mut self, ty: &Type, param: &Type, name: &Arc<str>) -> BindResult {
        if ty == param {
            return BindResult::Bound;
        }
        let Some(bound) = self.substitutions.get(name).cloned() else {
            if !self.is_absent_from(param, ty) {
                return BindResult::Occurs;
            }
            self.bind(name, ty.clone());
            return BindResult::Bound;
        };
        if *ty == bound {
            return BindResult::Bound;
        }
        if !self.is_assignable(ty, &bound) {
            return BindResult::Conflict;
        }
        let general = most_general(ty, &bound).clone();
        if self.is_absent_from(param, &general) {
            self.bind(name, general);
        }
        BindResult::Bound
    }

    /// The occurs check: whether `param` does not appear in `ty`.
    fn is_absent_from(&self, param: &Type, ty: &Type) -> bool {
        if param == ty {
            return false;
        }
        match ty {
            Type::Param(name) => self.substitutions.get(name).is_none_or(|bound| self.is_absent_from(param, bound)),
            Type::List(item) | Type::Type(Some(item)) => self.is_absent_from(param, item),
            Type::Map(key, value) => {
                (self.erase_elements(key).is_some() || self.is_absent_from(param, key))
                    && self.is_absent_from(param, value)
            }
            Type::Opaque(_, parameters) => parameters.iter().all(|parameter| self.is_absent_from(param, parameter)),
            _ => true,
        }
    }
}

/// The outcome of binding a type parameter to a type.
#[derive(PartialEq, Eq)]
enum BindResult {
    Bound,
    Occurs,
    /// It is already bound to another type.
    Conflict,
}

/// Whether `null` is assignable to this type.
fn is_nullable(ty: &Type) -> bool {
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
pub(super) fn strip_optional(ty: &Type) -> (&Type, bool) {
    ty.unwrap_optional().map_or((ty, false), |inner| (inner, true))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resolved_type_stays_shared() {
        let types = Unifier::default();
        let original = Type::list(Type::map(Type::list(Type::Dyn), Type::optional(Type::Int)));
        let resolved = types.resolve(&original, true);
        let (Type::List(before), Type::List(after)) = (&original, &resolved) else { panic!("{resolved}") };
        assert!(Arc::ptr_eq(before, after));
    }
}
