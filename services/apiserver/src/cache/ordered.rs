//! A persistent ordered map of objects, which the cache publishes as snapshots.
//!
//! It is a B+ tree whose nodes are shared between snapshots, so a change copies one path. Branches hold no separator
//! keys, which would keep old versions of objects alive. Nodes are removed when they are empty, and never merged.
//!
//! The same map serves as a field index, ordered by value and then by key.

use std::slice;
use std::sync::Arc;

use crate::contract::Stored;

/// A node is split when it grows past this. Tests use a low limit, so that their trees are deep.
const MAX_NODE_LEN: usize = if cfg!(test) { 4 } else { 32 };

/// An object's sort position: the field's value (empty if there is none) and its key.
type SortKey<'a> = (&'a str, &'a str);

/// Objects by key.
#[derive(Debug, Clone, Default)]
pub(crate) struct Ordered {
    order: Order,
    root: Arc<Node>,
    len: usize,
    bytes: usize,
}

/// The field that objects are sorted by before their key, if any.
#[derive(Debug, Clone, Copy, Default)]
struct Order(Option<&'static str>);

/// A subtree. Only the root may be empty.
#[derive(Debug, Clone)]
enum Node {
    Leaf(Vec<Arc<Stored>>),
    Branch(Vec<Arc<Node>>),
}

/// Iterates from a position in the tree to its end.
struct Cursor<'a> {
    /// The unvisited children of each branch above the leaf.
    branches: Vec<slice::Iter<'a, Arc<Node>>>,
    leaf: slice::Iter<'a, Arc<Stored>>,
}

// === impl Ordered ===

impl Ordered {
    /// Builds the collection from objects sorted by key.
    pub(crate) fn from_sorted(items: Vec<Arc<Stored>>) -> Self {
        let bytes = items.iter().map(|item| item.body.len()).sum();
        let mut level: Vec<_> = items.chunks(MAX_NODE_LEN).map(|items| Arc::new(Node::Leaf(items.to_vec()))).collect();
        while level.len() > 1 {
            level = level.chunks(MAX_NODE_LEN).map(|children| Arc::new(Node::Branch(children.to_vec()))).collect();
        }
        Self { order: Order(None), root: level.pop().unwrap_or_default(), len: items.len(), bytes }
    }

    /// Builds a collection ordered by the value of a field.
    pub(crate) fn by(field: &'static str, items: &[Arc<Stored>]) -> Self {
        let mut items = items.to_vec();
        items.sort_by(|a, b| a.field(field).cmp(b.field(field)));
        Self { order: Order(Some(field)), ..Self::from_sorted(items) }
    }

    /// The number of objects.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// The total size of the objects.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The object at a key.
    pub(crate) fn get(&self, key: &str) -> Option<&Arc<Stored>> {
        let mut node = &*self.root;
        loop {
            match node {
                Node::Leaf(items) => return items.get(self.order.search(items, ("", key)).ok()?),
                Node::Branch(children) => node = &children[self.order.child_of(children, ("", key))],
            }
        }
    }

    /// Inserts an object, and returns the one it replaced.
    pub(crate) fn insert(&mut self, item: Arc<Stored>) -> Option<Arc<Stored>> {
        self.len += 1;
        self.bytes += item.body.len();
        let root = Arc::make_mut(&mut self.root);
        let replaced = root.insert(self.order, item);
        if let Some(sibling) = root.split_if_overfull() {
            *root = Node::Branch(vec![Arc::new(std::mem::take(root)), sibling]);
        }
        replaced.inspect(|replaced| self.uncount(replaced))
    }

    /// Removes an object.
    pub(crate) fn remove(&mut self, key: &str) -> Option<Arc<Stored>> {
        self.take(("", key))
    }

    /// Applies an update, insertion or removal, to keep this collection in sync with another.
    pub(crate) fn change(&mut self, before: Option<&Arc<Stored>>, now: Option<&Arc<Stored>>) {
        let order = self.order;
        if let Some(before) = before.map(|before| order.key(before))
            && now.is_none_or(|now| order.key(now) != before)
        {
            self.take(before);
        }
        if let Some(now) = now {
            self.insert(now.clone());
        }
    }

    fn take(&mut self, sought: SortKey<'_>) -> Option<Arc<Stored>> {
        let removed = Arc::make_mut(&mut self.root).remove(self.order, sought)?;
        while let Node::Branch(children) = &*self.root
            && let [only] = &children[..]
        {
            self.root = only.clone();
        }
        self.uncount(&removed);
        Some(removed)
    }

    fn uncount(&mut self, item: &Stored) {
        self.len -= 1;
        self.bytes -= item.body.len();
    }

    /// Returns the objects whose key starts with `prefix`, in order, starting after the key `after` (from the first if
    /// it is empty).
    pub(crate) fn range<'a>(&'a self, prefix: &'a str, after: &str) -> impl Iterator<Item = &'a Arc<Stored>> + use<'a> {
        self.under("", prefix, after)
    }

    /// Returns the objects in such a range whose field has this value.
    pub(crate) fn under<'a>(
        &'a self,
        value: &'a str,
        prefix: &'a str,
        after: &str,
    ) -> impl Iterator<Item = &'a Arc<Stored>> + use<'a> {
        let (order, start) = (self.order, (value, prefix.max(after)));
        let mut items = Cursor::seek(&self.root, order, start).peekable();
        items.next_if(|item| !after.is_empty() && order.key(item) == (value, after));
        items.take_while(move |item| {
            let (found, key) = order.key(item);
            found == value && key.starts_with(prefix)
        })
    }
}

// === impl Order ===

impl Order {
    fn key(self, item: &Stored) -> SortKey<'_> {
        (self.0.map_or("", |field| item.field(field)), &item.key)
    }

    fn search(self, items: &[Arc<Stored>], sought: SortKey<'_>) -> Result<usize, usize> {
        items.binary_search_by(|item| self.key(item).cmp(&sought))
    }

    /// The index of the child that holds or would hold a sort key.
    fn child_of(self, children: &[Arc<Node>], sought: SortKey<'_>) -> usize {
        children.partition_point(|child| child.first().is_some_and(|item| self.key(item) <= sought)).saturating_sub(1)
    }
}

// === impl Node ===

impl Node {
    fn first(&self) -> Option<&Stored> {
        match self {
            Self::Leaf(items) => items.first().map(Arc::as_ref),
            Self::Branch(children) => children.first()?.first(),
        }
    }

    /// Returns the replaced object. The caller splits this node if necessary.
    fn insert(&mut self, order: Order, item: Arc<Stored>) -> Option<Arc<Stored>> {
        match self {
            Self::Leaf(items) => match order.search(items, order.key(&item)) {
                Ok(at) => Some(std::mem::replace(&mut items[at], item)),
                Err(at) => {
                    items.insert(at, item);
                    None
                }
            },
            Self::Branch(children) => {
                let at = order.child_of(children, order.key(&item));
                let child = Arc::make_mut(&mut children[at]);
                let replaced = child.insert(order, item);
                if let Some(sibling) = child.split_if_overfull() {
                    children.insert(at + 1, sibling);
                }
                replaced
            }
        }
    }

    /// Returns the upper half of a node that is too long.
    fn split_if_overfull(&mut self) -> Option<Arc<Self>> {
        fn upper_half<T>(entries: &mut Vec<T>) -> Option<Vec<T>> {
            (entries.len() > MAX_NODE_LEN).then(|| entries.split_off(MAX_NODE_LEN / 2))
        }
        Some(Arc::new(match self {
            Self::Leaf(items) => Self::Leaf(upper_half(items)?),
            Self::Branch(children) => Self::Branch(upper_half(children)?),
        }))
    }

    fn remove(&mut self, order: Order, sought: SortKey<'_>) -> Option<Arc<Stored>> {
        match self {
            Self::Leaf(items) => Some(items.remove(order.search(items, sought).ok()?)),
            Self::Branch(children) => {
                let at = order.child_of(children, sought);
                let removed = Arc::make_mut(&mut children[at]).remove(order, sought);
                if children[at].first().is_none() {
                    children.remove(at);
                }
                removed
            }
        }
    }
}

impl Default for Node {
    fn default() -> Self {
        Self::Leaf(Vec::new())
    }
}

// === impl Cursor ===

impl<'a> Cursor<'a> {
    /// Starts at the first object that is not before `start`.
    fn seek(mut node: &'a Node, order: Order, start: SortKey<'_>) -> Self {
        let mut branches = Vec::new();
        loop {
            match node {
                Node::Leaf(items) => {
                    let (Ok(at) | Err(at)) = order.search(items, start);
                    return Self { branches, leaf: items[at..].iter() };
                }
                Node::Branch(children) => {
                    let at = order.child_of(children, start);
                    branches.push(children[at + 1..].iter());
                    node = &children[at];
                }
            }
        }
    }
}

impl<'a> Iterator for Cursor<'a> {
    type Item = &'a Arc<Stored>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(item) = self.leaf.next() {
                return Some(item);
            }
            match self.branches.last_mut()?.next().map(Arc::as_ref) {
                Some(Node::Leaf(items)) => self.leaf = items.iter(),
                Some(Node::Branch(children)) => self.branches.push(children.iter()),
                None => _ = self.branches.pop(),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::cache::testing::stored;

    proptest! {
        #[test]
        fn behaves_like_a_sorted_map(ops in proptest::collection::vec((0u32..700, any::<bool>()), 0..1500), after in 0u32..700, initial in 0i64..100) {
            let mut model: BTreeMap<_, _> = (0..initial).map(|n| (format!("/registry/pods/a/{:04}", n * 7), n)).collect();
            let original = Ordered::from_sorted(model.iter().map(|(key, n)| Arc::new(stored(key, *n))).collect());
            let mut ordered = original.clone();
            for (number, put) in ops {
                let key = format!("/registry/pods/a/{number:04}");
                if put {
                    let replaced = ordered.insert(Arc::new(stored(&key, i64::from(number))));
                    prop_assert_eq!(replaced.map(|item| item.revision), model.insert(key, i64::from(number)));
                } else {
                    prop_assert_eq!(ordered.remove(&key).is_some(), model.remove(&key).is_some());
                }
            }
            prop_assert_eq!(ordered.len(), model.len());
            prop_assert_eq!(ordered.bytes(), ordered.range("", "").map(|item| item.body.len()).sum::<usize>());
            let keys: Vec<&str> = ordered.range("", "").map(|item| &*item.key).collect();
            prop_assert_eq!(keys, model.keys().map(String::as_str).collect::<Vec<_>>());
            let after = format!("/registry/pods/a/{after:04}");
            prop_assert_eq!(ordered.get(&after).map(|item| &item.revision), model.get(&after));
            let behind: Vec<&str> = ordered.range("/registry/pods/a/", &after).map(|item| &*item.key).collect();
            prop_assert_eq!(behind, model.keys().map(String::as_str).filter(|key| **key > *after).collect::<Vec<_>>());
            prop_assert_eq!(ordered.range("/registry/pods/a/", "").count(), model.len());
            prop_assert_eq!(ordered.range("/registry/pods/b/", "").count(), 0);
            for key in model.keys() {
                prop_assert!(ordered.remove(key).is_some());
            }
            prop_assert!(matches!(&*ordered.root, Node::Leaf(items) if items.is_empty()));
            prop_assert!(original.range("", "").map(|item| item.revision).eq(0..initial), "a snapshot does not change");
        }
    }

    #[test]
    fn a_clone_does_not_change() {
        let mut map = Ordered::default();
        map.insert(Arc::new(stored("/a/1", 1)));
        let before = map.clone();
        map.insert(Arc::new(stored("/a/2", 2)));
        map.remove("/a/1");
        assert_eq!(before.range("", "").map(|item| item.revision).collect::<Vec<_>>(), [1]);
        assert_eq!(map.range("", "").map(|item| item.revision).collect::<Vec<_>>(), [2]);
    }
}
