//! Lists, with the equality and concatenation of Kubernetes' list types.

use std::sync::{Arc, OnceLock};

use super::Value;
use super::index::Index;

/// Concatenations of up to this many elements are copied.
const MAX_COPY_LEN: usize = 64;
/// The maximum nesting depth of lazy concatenations.
const MAX_CONCAT_DEPTH: usize = 64;

/// A list. Concatenation costs an expression almost nothing, so long lists are concatenated without copying.
#[derive(Debug, Clone, Default)]
pub struct List {
    items: Arc<Items>,
    kind: ListKind,
    weight: u64,
    height: usize,
}

/// The elements, or a concatenation of two lists.
#[derive(Debug, Default)]
struct Items {
    /// The contiguous elements. For a concatenation they are materialized on demand.
    flat: OnceLock<Vec<Value>>,
    concat: Option<Concat>,
}

#[derive(Debug)]
struct Concat {
    parts: [Arc<Items>; 2],
    len: usize,
    depth: usize,
}

/// The `x-kubernetes-list-type`, which determines equality and concatenation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum ListKind {
    /// A plain list.
    #[default]
    Atomic,
    /// Unique elements, in any order.
    Set,
    /// Objects identified by these fields, in any order.
    Map(Arc<[Arc<str>]>),
}

impl List {
    /// A plain list.
    #[must_use]
    pub fn new(items: Vec<Value>) -> Self {
        Self::of_kind(items, ListKind::Atomic)
    }

    /// A list of a kind.
    #[must_use]
    pub fn of_kind(items: Vec<Value>, kind: ListKind) -> Self {
        let (weight, height) = (weight(&items), height(&items));
        Self { items: Arc::new(items.into()), kind, weight, height }
    }

    /// Its kind.
    #[must_use]
    pub fn kind(&self) -> &ListKind {
        &self.kind
    }

    /// The elements.
    #[must_use]
    pub fn as_slice(&self) -> &[Value] {
        self.items.as_slice()
    }

    /// The element at an index.
    #[must_use]
    pub fn get(&self, index: usize) -> Option<&Value> {
        self.items.get(index)
    }

    /// The elements.
    pub fn iter(&self) -> std::slice::Iter<'_, Value> {
        self.as_slice().iter()
    }

    pub(super) fn weight(&self) -> u64 {
        self.weight
    }

    pub(super) fn height(&self) -> usize {
        self.height
    }

    /// The number of elements.
    #[must_use]
    pub fn len(&self) -> usize {
        self.items.len()
    }

    /// Whether the list is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Appends `other`. A set skips elements that it already has. In a map list, an element replaces the one with the
    /// same keys.
    #[must_use]
    pub fn plus(mut self, other: &Self) -> Self {
        if self.kind == ListKind::Atomic {
            self.items = Items::plus(self.items, &other.items);
            self.weight = self.weight.saturating_add(other.weight);
            self.height = self.height.max(other.height);
            return self;
        }
        let mut items = self.as_slice().to_vec();
        let mut index = Index::new(&self.kind, &items);
        for item in other.iter() {
            match index.find(&self.kind, &items, item) {
                Some(position) => {
                    if matches!(self.kind, ListKind::Map(_)) {
                        items[position] = item.clone();
                    }
                }
                None => {
                    index.add(&self.kind, item, items.len());
                    items.push(item.clone());
                }
            }
        }
        Self::of_kind(items, self.kind)
    }

    /// Whether the lists are equal by the rules of this list's kind.
    pub(super) fn equals(&self, other: &Self) -> bool {
        if self.len() != other.len() {
            return false;
        }
        if self.kind == ListKind::Atomic {
            return self.iter().zip(other.iter()).all(|(item, other_item)| item.equals(other_item));
        }
        let (others, index) = (other.as_slice(), Index::new(&self.kind, other.as_slice()));
        self.iter()
            .all(|item| index.find(&self.kind, others, item).is_some_and(|position| item.equals(&others[position])))
    }
}

// === impl Items ===

impl Items {
    fn len(&self) -> usize {
        self.concat.as_ref().map_or_else(|| self.as_slice().len(), |concat| concat.len)
    }

    fn depth(&self) -> usize {
        self.concat.as_ref().map_or(0, |concat| concat.depth)
    }

    fn as_slice(&self) -> &[Value] {
        self.flat.get_or_init(|| {
            let mut flat = Vec::new();
            if let Some(concat) = &self.concat {
                flat.reserve_exact(concat.len);
                concat.parts.iter().for_each(|part| part.copy_to(&mut flat));
            }
            flat
        })
    }

    fn copy_to(&self, out: &mut Vec<Value>) {
        match (self.flat.get(), &self.concat) {
            (Some(flat), _) => out.extend_from_slice(flat),
            (None, Some(concat)) => concat.parts.iter().for_each(|part| part.copy_to(out)),
            (None, None) => {}
        }
    }

    fn get(&self, mut index: usize) -> Option<&Value> {
        let mut items = self;
        while let (None, Some(concat)) = (items.flat.get(), &items.concat) {
            let [first, second] = &concat.parts;
            items = match index.checked_sub(first.len()) {
                None => first,
                Some(rest) => {
                    index = rest;
                    second
                }
            };
        }
        items.as_slice().get(index)
    }

    fn plus(mut first: Arc<Self>, second: &Arc<Self>) -> Arc<Self> {
        // An unshared list, such as a loop's accumulator, grows in place.
        if let Some(Self { flat, concat: None }) = Arc::get_mut(&mut first) {
            let mut items = flat.take().unwrap_or_default();
            second.copy_to(&mut items);
            *flat = items.into();
            return first;
        }
        let (len, depth) = (first.len() + second.len(), 1 + first.depth().max(second.depth()));
        if len > MAX_COPY_LEN && depth <= MAX_CONCAT_DEPTH {
            let concat = Concat { parts: [first, second.clone()], len, depth };
            return Arc::new(Self { flat: OnceLock::new(), concat: Some(concat) });
        }
        let mut items = Vec::with_capacity(len);
        first.copy_to(&mut items);
        second.copy_to(&mut items);
        Arc::new(items.into())
    }
}

impl From<Vec<Value>> for Items {
    fn from(items: Vec<Value>) -> Self {
        Self { flat: items.into(), concat: None }
    }
}

fn weight(items: &[Value]) -> u64 {
    items.iter().fold(1, |sum, item| sum.saturating_add(item.weight()))
}

fn height(items: &[Value]) -> usize {
    1 + items.iter().map(Value::height).max().unwrap_or(0)
}

impl FromIterator<Value> for List {
    fn from_iter<I: IntoIterator<Item = Value>>(items: I) -> Self {
        Self::new(items.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn numbers(count: usize) -> List {
        (0..count).map(|i| Value::Int(i as i64)).collect()
    }

    /// As upstream, each concatenation costs one, however often it is repeated.
    #[test]
    fn concatenating_long_lists_does_not_copy() {
        let long = numbers(1000);
        let joined = long.clone().plus(&long).plus(&numbers(1));
        assert_eq!(joined.len(), 2001);
        let at = |index| match joined.get(index) {
            Some(Value::Int(number)) => Some(*number),
            _ => None,
        };
        assert_eq!([0, 999, 1001, 2000, 2001].map(at), [Some(0), Some(999), Some(1), Some(0), None]);
        assert!(joined.items.flat.get().is_none());
        let expected: Vec<Value> = long.iter().chain(long.iter()).cloned().chain([Value::Int(0)]).collect();
        assert!(Value::List(joined).equals(&Value::list(expected)));
    }

    #[test]
    fn concatenation_depth_is_bounded() {
        let (long, single) = (numbers(1000), numbers(1));
        let mut joined = long.clone();
        for i in 1..=1000 {
            let shared = joined.clone();
            joined = joined.plus(&single);
            assert!(joined.items.depth() <= MAX_CONCAT_DEPTH);
            assert_eq!((shared.len(), joined.len()), (999 + i, 1000 + i));
        }
        assert!(matches!(joined.get(1999), Some(Value::Int(0))) && joined.get(2000).is_none());
        assert_eq!(joined.iter().count(), 2000);
    }
}
