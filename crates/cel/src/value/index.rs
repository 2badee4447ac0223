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
    loose: HashMap<u64, Vec<usize>>,
}

// === impl Index ===

impl Index {
    /// Indexes the `items` of a list of this kind.
    pub(crate) fn new(kind: &ListKind, items: &[Value]) -> Self {
        let mut index = Self::default();
        items.iter().enumerate().for_each(|(place, item)| index.add(kind, item, place));
        index
    }

    pub(super) fn add(&mut self, kind: &ListKind, item: &Value, place: usize) {
        let is_loose = kind.is_loose(item);
        let places = if is_loose { &mut self.loose } else { &mut self.ordered };
        places.entry(kind.mark(item, !is_loose)).or_default().push(place);
    }

    /// The first index in `items` of the same element.
    pub(crate) fn find(&self, kind: &ListKind, items: &[Value], item: &Value) -> Option<usize> {
        let first = |places: &HashMap<u64, Vec<usize>>, ordered: bool| {
            if places.is_empty() {
                return None;
            }
            let mut places = places.get(&kind.mark(item, ordered))?.iter().copied();
            places.find(|place| items.get(*place).is_some_and(|known| kind.is_same(known, item)))
        };
        [first(&self.ordered, true), first(&self.loose, false)].into_iter().flatten().min()
    }
}

// === impl ListKind ===

impl ListKind {
    /// Whether a list of this kind treats two elements as the same.
    fn is_same(&self, a: &Value, b: &Value) -> bool {
        match self {
            Self::Atomic | Self::Set => a.equals(b),
            Self::Map(keys) => has_same(keys, a, b),
        }
    }

    /// Hashes an element's identity.
    fn mark(&self, item: &Value, ordered: bool) -> u64 {
        let (Self::Map(keys), Value::Map(map)) = (self, item) else { return item.mark(ordered) };
        let mut hasher = DefaultHasher::new();
        for key in keys.iter() {
            map.get(&Key::String(key.clone())).map(|value| value.mark(ordered)).hash(&mut hasher);
        }
        hasher.finish()
    }

    /// Whether an element's identity contains unordered lists.
    fn is_loose(&self, item: &Value) -> bool {
        let (Self::Map(keys), Value::Map(map)) = (self, item) else { return item.is_loose() };
        keys.iter().filter_map(|key| map.get(&Key::String(key.clone()))).any(Value::is_loose)
    }
}

/// Whether two elements of a map list have the same keys.
fn has_same(keys: &[Arc<str>], a: &Value, b: &Value) -> bool {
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
    fn mark(&self, ordered: bool) -> u64 {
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
            Self::List(list) if ordered => list.iter().for_each(|item| item.mark(true).hash(&mut hasher)),
            Self::List(list) => return list.iter().fold(0, |sum: u64, item| sum.wrapping_add(item.mark(false))),
            Self::Map(map) => map.iter().for_each(|(key, value)| (key, value.mark(ordered)).hash(&mut hasher)),
            Self::Optional(Some(value)) => return value.mark(ordered),
            Self::Null | Self::Optional(None) | Self::Type(_) | Self::Opaque(_) | Self::Fields(_) => {}
        }
        hasher.finish()
    }

    /// Whether it contains unordered lists.
    fn is_loose(&self) -> bool {
        match self {
            Self::List(list) => *list.kind() != ListKind::Atomic || list.iter().any(Self::is_loose),
            Self::Map(map) => map.iter().any(|(_, value)| value.is_loose()),
            Self::Optional(Some(value)) => value.is_loose(),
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
    use std::time::{Duration, Instant};

    use super::*;
    use crate::value::{List, Map};

    fn object(name: i64, rest: &str) -> Value {
        let fields = [("name", Value::Double(name as f64 + 0.5)), ("rest", rest.into())];
        Value::Map(Map::new(fields.into_iter().map(|(name, value)| (Key::String(name.into()), value)).collect()))
    }

    #[test]
    fn equal_values_are_found() {
        let list = |items: [Value; 2]| Value::List(List::of_kind(items.into(), ListKind::Set));
        let plain = |items: [Value; 2]| Value::list(items.into());
        for (a, b) in [
            (Value::Int(1), Value::Double(1.0)),
            (Value::Uint(1 << 60), Value::Int(1 << 60)),
            (Value::Double(-0.0), Value::Int(0)),
            (list([Value::Int(1), Value::Int(2)]), list([Value::Int(2), Value::Int(1)])),
            (list([Value::Int(1), Value::Int(2)]), plain([Value::Int(2), Value::Int(1)])),
            (plain([Value::Int(1), Value::Int(2)]), plain([Value::Double(1.0), Value::Uint(2)])),
            (object(1, "x"), object(1, "x")),
        ] {
            let known = [Value::Null, a, b.clone()];
            assert_eq!(Index::new(&ListKind::Set, &known).find(&ListKind::Set, &known, &b), Some(1), "{b}");
        }
        assert_ne!(object(1, "x").mark(true), object(1, "y").mark(true));
        // Otherwise all elements of a set would be compared with each other.
        let [up, down] = [[1, 2], [2, 1]].map(|items| plain(items.map(Value::Int)));
        assert_ne!(up.mark(true), down.mark(true));
    }

    /// The lists are as long as a request allows, and their elements cannot be map keys.
    #[test]
    fn long_lists_are_compared_and_joined_quickly() {
        const MANY: i64 = 100_000;
        let started = Instant::now();
        for kind in [ListKind::Set, ListKind::Map([Arc::<str>::from("name")].into_iter().collect())] {
            let all = |numbers: &mut dyn Iterator<Item = i64>| {
                List::of_kind(numbers.map(|i| object(i, "")).collect(), kind.clone())
            };
            let (up, down) = (all(&mut (0..MANY)), all(&mut (0..MANY).rev()));
            assert!(Value::List(up.clone()).equals(&Value::List(down.clone())));
            assert!(!Value::List(up.clone()).equals(&Value::List(all(&mut (1..=MANY)))));
            assert_eq!(up.plus(&down).len() as i64, MANY);
        }
        assert!(started.elapsed() < Duration::from_secs(30));
    }
}
