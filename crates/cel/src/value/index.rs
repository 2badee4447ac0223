//! A hash index of list elements. Comparing all pairs would take minutes for the longest lists, and a comparison can be
//! neither metered nor interrupted.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use super::{Key, ListKind, Value};

/// The positions of a list's elements by hash.
#[derive(Debug, Default)]
pub(crate) struct Index {
    /// Indexed by a hash that depends on the order of nested lists.
    ordered: HashMap<u64, Vec<usize>>,
    /// Elements that contain unordered lists, indexed by a hash that ignores order.
    unordered: HashMap<u64, Vec<usize>>,
}

// === impl Index ===

impl Index {
    /// Indexes the `items` of a list of this kind.
    pub(crate) fn new(kind: &ListKind, items: &[Value]) -> Self {
        let mut index = Self::default();
        items.iter().enumerate().for_each(|(position, item)| index.add(kind, item, position));
        index
    }

    pub(super) fn add(&mut self, kind: &ListKind, item: &Value, position: usize) {
        let has_unordered = kind.has_unordered(item);
        let positions = if has_unordered { &mut self.unordered } else { &mut self.ordered };
        positions.entry(kind.identity_hash(item, !has_unordered)).or_default().push(position);
    }

    /// The position of the first element of `items` that has the same identity as `item`.
    pub(crate) fn find(&self, kind: &ListKind, items: &[Value], item: &Value) -> Option<usize> {
        let first = |positions: &HashMap<u64, Vec<usize>>, ordered: bool| {
            if positions.is_empty() {
                return None;
            }
            let mut positions = positions.get(&kind.identity_hash(item, ordered))?.iter().copied();
            positions.find(|position| items.get(*position).is_some_and(|candidate| kind.is_same(candidate, item)))
        };
        [first(&self.ordered, true), first(&self.unordered, false)].into_iter().flatten().min()
    }
}

// === impl ListKind ===

impl ListKind {
    /// Whether a list of this kind treats two elements as the same.
    fn is_same(&self, a: &Value, b: &Value) -> bool {
        match self {
            Self::Atomic | Self::Set => a.equals(b),
            Self::Map(keys) => has_same_keys(keys, a, b),
        }
    }

    /// Hashes an element's identity.
    fn identity_hash(&self, item: &Value, ordered: bool) -> u64 {
        let (Self::Map(keys), Value::Map(map)) = (self, item) else { return item.value_hash(ordered) };
        let mut hasher = DefaultHasher::new();
        for key in keys.iter() {
            map.get(&Key::String(key.clone())).map(|value| value.value_hash(ordered)).hash(&mut hasher);
        }
        hasher.finish()
    }

    /// Whether an element's identity contains unordered lists.
    fn has_unordered(&self, item: &Value) -> bool {
        let (Self::Map(keys), Value::Map(map)) = (self, item) else { return item.has_unordered() };
        keys.iter().filter_map(|key| map.get(&Key::String(key.clone()))).any(Value::has_unordered)
    }
}

/// Whether two elements of a map list have the same keys.
fn has_same_keys(keys: &[Arc<str>], a: &Value, b: &Value) -> bool {
    let (Value::Map(a), Value::Map(b)) = (a, b) else { return false };
    keys.iter().all(|key| {
        let key = Key::String(key.clone());
        match (a.get(&key), b.get(&key)) {
            (Some(a), Some(b)) => a.equals(b),
            (None, None) => true,
            _ => false,
        }
    })
}

// === impl Value ===

impl Value {
    /// A hash that is the same for equal values. It depends on the order of lists only if `ordered`.
    fn value_hash(&self, ordered: bool) -> u64 {
        let mut hasher = DefaultHasher::new();
        match self {
            Self::Bool(value) => value.hash(&mut hasher),
            Self::Int(value) => value_bits(*value as f64).hash(&mut hasher),
            Self::Uint(value) => value_bits(*value as f64).hash(&mut hasher),
            Self::Double(value) => value_bits(*value).hash(&mut hasher),
            Self::String(text) => text.hash(&mut hasher),
            Self::Bytes(bytes) => bytes.hash(&mut hasher),
            Self::Duration(nanoseconds) => nanoseconds.hash(&mut hasher),
            Self::Timestamp(at) => at.as_nanosecond().hash(&mut hasher),
            Self::List(list) if ordered => list.iter().for_each(|item| item.value_hash(true).hash(&mut hasher)),
            Self::List(list) => return list.iter().fold(0, |sum: u64, item| sum.wrapping_add(item.value_hash(false))),
            Self::Map(map) => map.iter().for_each(|(key, value)| (key, value.value_hash(ordered)).hash(&mut hasher)),
            Self::Optional(Some(value)) => return value.value_hash(ordered),
            Self::Null | Self::Optional(None) | Self::Type(_) | Self::Opaque(_) | Self::Fields(_) => {}
        }
        hasher.finish()
    }

    /// Whether it contains unordered lists.
    fn has_unordered(&self) -> bool {
        match self {
            Self::List(list) => *list.kind() != ListKind::Atomic || list.iter().any(Self::has_unordered),
            Self::Map(map) => map.iter().any(|(_, value)| value.has_unordered()),
            Self::Optional(Some(value)) => value.has_unordered(),
            _ => false,
        }
    }
}

/// The bits of a number's value, regardless of its type. Both zeros give the same bits.
fn value_bits(number: f64) -> u64 {
    (number + 0.0).to_bits()
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::value::{List, Map};

    fn object(name: i64, rest: &str) -> Value {
        let fields = [("name", Value::Double(name as f64 + 0.5)), ("rest", rest.into())];
        Value::Map(Map::new(fields.into_iter().map(|(name, value)| (Key::String(name.into()), value)).collect()))
    }

    #[test]
    fn equal_values_are_found() {
        let set = |items: [Value; 2]| Value::List(List::of_kind(items.into(), ListKind::Set));
        let atomic = |items: [Value; 2]| Value::list(items.into());
        for (a, b) in [
            (Value::Int(1), Value::Double(1.0)),
            (Value::Uint(1 << 60), Value::Int(1 << 60)),
            (Value::Double(-0.0), Value::Int(0)),
            (set([Value::Int(1), Value::Int(2)]), set([Value::Int(2), Value::Int(1)])),
            (set([Value::Int(1), Value::Int(2)]), atomic([Value::Int(2), Value::Int(1)])),
            (atomic([Value::Int(1), Value::Int(2)]), atomic([Value::Double(1.0), Value::Uint(2)])),
            (object(1, "x"), object(1, "x")),
        ] {
            let items = [Value::Null, a, b.clone()];
            assert_eq!(Index::new(&ListKind::Set, &items).find(&ListKind::Set, &items, &b), Some(1), "{b}");
        }
        assert_ne!(object(1, "x").value_hash(true), object(1, "y").value_hash(true));
        // Otherwise all elements of a set would be compared with each other.
        let [ascending, descending] = [[1, 2], [2, 1]].map(|items| atomic(items.map(Value::Int)));
        assert_ne!(ascending.value_hash(true), descending.value_hash(true));
    }

    /// The lists are as long as a request allows, and their elements cannot be map keys. Comparing each pair would
    /// take hours, and exceed the test runner's timeout.
    #[test]
    fn long_lists_are_compared_and_joined_quickly() {
        const LEN: i64 = 100_000;
        for kind in [ListKind::Set, ListKind::Map([Arc::<str>::from("name")].into_iter().collect())] {
            let list_of = |numbers: &mut dyn Iterator<Item = i64>| {
                List::of_kind(numbers.map(|i| object(i, "")).collect(), kind.clone())
            };
            let (ascending, descending) = (list_of(&mut (0..LEN)), list_of(&mut (0..LEN).rev()));
            assert!(Value::List(ascending.clone()).equals(&Value::List(descending.clone())));
            assert!(!Value::List(ascending.clone()).equals(&Value::List(list_of(&mut (1..=LEN)))));
            assert_eq!(ascending.plus(&descending).len() as i64, LEN);
        }
    }
}
