//! Lists, with the equality and concatenation of Kubernetes' list types.

use std::sync::{Arc, OnceLock};

use super::Value;
use super::index::Index;

/// Concatenations of up to this many elements are copied.
const SHORT: usize = 64;
/// The maximum nesting depth of lazy concatenations.
const NESTED: usize = 64;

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
    whole: OnceLock<Vec<Value>>,
    sum: Option<Sum>,
}

#[derive(Debug)]
struct Sum {
    parts: [Arc<Items>; 2],
    len: usize,
    nested: usize,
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
                Some(place) => {
                    if matches!(self.kind, ListKind::Map(_)) {
                        items[place] = item.clone();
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
            return self.iter().zip(other.iter()).all(|(mine, theirs)| mine.equals(theirs));
        }
        let (theirs, index) = (other.as_slice(), Index::new(&self.kind, other.as_slice()));
        self.iter().all(|mine| index.find(&self.kind, theirs, mine).is_some_and(|place| mine.equals(&theirs[place])))
    }
}

// === impl Items ===

impl Items {
    fn len(&self) -> usize {
        self.sum.as_ref().map_or_else(|| self.as_slice().len(), |sum| sum.len)
    }

    fn nested(&self) -> usize {
        self.sum.as_ref().map_or(0, |sum| sum.nested)
    }

    fn as_slice(&self) -> &[Value] {
        self.whole.get_or_init(|| {
            let mut whole = Vec::new();
            if let Some(sum) = &self.sum {
                whole.reserve_exact(sum.len);
                sum.parts.iter().for_each(|part| part.copy_to(&mut whole));
            }
            whole
        })
    }

    fn copy_to(&self, out: &mut Vec<Value>) {
        match (self.whole.get(), &self.sum) {
            (Some(whole), _) => out.extend_from_slice(whole),
            (None, Some(sum)) => sum.parts.iter().for_each(|part| part.copy_to(out)),
            (None, None) => {}
        }
    }

    fn get(&self, mut index: usize) -> Option<&Value> {
        let mut items = self;
        while let (None, Some(sum)) = (items.whole.get(), &items.sum) {
            let [first, second] = &sum.parts;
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
        if let Some(Self { whole, sum: None }) = Arc::get_mut(&mut first) {
            let mut items = whole.take().unwrap_or_default();
            second.copy_to(&mut items);
            *whole = items.into();
            return first;
        }
        let (len, nested) = (first.len() + second.len(), 1 + first.nested().max(second.nested()));
        if len > SHORT && nested <= NESTED {
            let sum = Sum { parts: [first, second.clone()], len, nested };
            return Arc::new(Self { whole: OnceLock::new(), sum: Some(sum) });
        }
        let mut items = Vec::with_capacity(len);
        first.copy_to(&mut items);
        second.copy_to(&mut items);
        Arc::new(items.into())
    }
}

impl From<Vec<Value>> for Items {
    fn from(items: Vec<Value>) -> Self {
        Self { whole: items.into(), sum: None }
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
        let sum = long.clone().plus(&long).plus(&numbers(1));
        assert_eq!(sum.len(), 2001);
        let at = |index| match sum.get(index) {
            Some(Value::Int(number)) => Some(*number),
            _ => None,
        };
        assert_eq!([0, 999, 1001, 2000, 2001].map(at), [Some(0), Some(999), Some(1), Some(0), None]);
        assert!(sum.items.whole.get().is_none());
        let all: Vec<Value> = long.iter().chain(long.iter()).cloned().chain([Value::Int(0)]).collect();
        assert!(Value::List(sum).equals(&Value::list(all)));
    }

    #[test]
    fn concatenation_depth_is_bounded() {
        let (long, one) = (numbers(1000), numbers(1));
        let mut sum = long.clone();
        for i in 1..=1000 {
            let held = sum.clone();
            sum = sum.plus(&one);
            assert!(sum.items.nested() <= NESTED);
            assert_eq!((held.len(), sum.len()), (999 + i, 1000 + i));
        }
        assert!(matches!(sum.get(1999), Some(Value::Int(0))) && sum.get(2000).is_none());
        assert_eq!(sum.iter().count(), 2000);
    }
}
