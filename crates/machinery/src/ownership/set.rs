//! A set of field paths.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// One step of a path.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Element {
    /// A field of an object, or a key of a map.
    Field(String),
    /// A list item identified by its keys: the sorted keys and their values as JSON.
    Key(Vec<(String, String)>),
    /// An item of a set, by its value as JSON.
    Value(String),
    /// A list item identified by its index.
    Index(usize),
}

/// A set of field paths. A path may be a member and also have children.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Set {
    /// The paths that end here.
    pub members: BTreeSet<Element>,
    /// The paths that continue.
    pub children: BTreeMap<Element, Set>,
}

// === impl Element ===

impl Element {
    /// A field.
    pub fn field(name: &str) -> Self {
        Self::Field(name.to_owned())
    }
}

impl fmt::Display for Element {
    /// Formats a path element as Kubernetes does: `.spec`, `[name="a"]`, `[="a"]`, `[0]`.
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Field(name) => write!(out, ".{name}"),
            Self::Key(pairs) => {
                let pairs: Vec<String> = pairs.iter().map(|(key, value)| format!("{key}={value}")).collect();
                write!(out, "[{}]", pairs.join(","))
            }
            Self::Value(value) => write!(out, "[={value}]"),
            Self::Index(index) => write!(out, "[{index}]"),
        }
    }
}

// === impl Set ===

impl Set {
    /// The set of these paths, each a list of field names.
    pub fn of(paths: &[&[&str]]) -> Self {
        let mut set = Self::default();
        for path in paths {
            set.insert(&path.iter().map(|name| Element::field(name)).collect::<Vec<_>>());
        }
        set
    }

    /// Adds a path.
    pub fn insert(&mut self, path: &[Element]) {
        match path {
            [] => {}
            [last] => _ = self.members.insert(last.clone()),
            [first, rest @ ..] => self.children.entry(first.clone()).or_default().insert(rest),
        }
    }

    /// Adds an element, given whether it is a member and its children.
    pub(super) fn insert_element(&mut self, element: Element, is_member: bool, subtree: Self) {
        match (is_member, subtree.is_empty()) {
            (true, true) => _ = self.members.insert(element),
            (false, true) => {}
            (_, false) => {
                self.members.extend(is_member.then(|| element.clone()));
                self.children.insert(element, subtree);
            }
        }
    }

    /// Whether the set has no paths.
    pub fn is_empty(&self) -> bool {
        self.members.is_empty() && self.children.values().all(Self::is_empty)
    }

    /// Adds the paths of `other`.
    pub fn add(&mut self, other: Self) {
        if self.members.is_empty() && self.children.is_empty() {
            *self = other;
            return;
        }
        self.members.extend(other.members);
        for (element, set) in other.children {
            self.children.entry(element).or_default().add(set);
        }
    }

    /// Removes the paths of `other`.
    pub fn remove(&mut self, other: &Self) {
        for element in &other.members {
            self.members.remove(element);
        }
        for (element, set) in &other.children {
            let Some(child) = self.children.get_mut(element) else { continue };
            child.remove(set);
            if child.is_empty() {
                self.children.remove(element);
            }
        }
    }

    /// The paths that are in both.
    #[must_use]
    pub fn intersection(&self, other: &Self) -> Self {
        let common = |(element, set): (&Element, &Self)| {
            let shared = set.intersection(other.children.get(element)?);
            (!shared.is_empty()).then(|| (element.clone(), shared))
        };
        Self {
            members: self.members.intersection(&other.members).cloned().collect(),
            children: self.children.iter().filter_map(common).collect(),
        }
    }

    /// Removes the paths of `other` and their descendants.
    #[must_use]
    pub fn without_trees(&self, other: &Self) -> Self {
        let keep = |(element, set): (&Element, &Self)| {
            if other.members.contains(element) {
                return None;
            }
            let remaining =
                other.children.get(element).map_or_else(|| set.clone(), |excluded| set.without_trees(excluded));
            (!remaining.is_empty()).then(|| (element.clone(), remaining))
        };
        Self {
            members: self.members.difference(&other.members).cloned().collect(),
            children: self.children.iter().filter_map(keep).collect(),
        }
    }

    /// All paths in Kubernetes' notation, with members before children.
    pub fn paths(&self) -> Vec<String> {
        let child_paths = |(element, set): (&Element, &Self)| {
            set.paths().into_iter().map(|path| format!("{element}{path}")).collect::<Vec<_>>()
        };
        self.members.iter().map(Element::to_string).chain(self.children.iter().flat_map(child_paths)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adds_and_removes_paths() {
        let set = Set::of(&[&["spec"], &["spec", "a"], &["spec", "b", "c"], &["status", "x"], &["data"]]);
        assert_eq!(set.paths(), [".data", ".spec", ".spec.a", ".spec.b.c", ".status.x"]);
        let other = Set::of(&[&["spec", "b"], &["status"]]);
        assert_eq!(set.without_trees(&other), Set::of(&[&["spec"], &["spec", "a"], &["data"]]));
        assert_eq!(set.intersection(&other), Set::default());
        let other = Set::of(&[&["spec", "b", "c"], &["data"], &["data", "x"]]);
        assert_eq!(set.intersection(&other), Set::of(&[&["spec", "b", "c"], &["data"]]));
        let mut rest = set.clone();
        rest.remove(&Set::of(&[&["spec"]]));
        assert_eq!(rest, Set::of(&[&["spec", "a"], &["spec", "b", "c"], &["status", "x"], &["data"]]));
        rest.remove(&set);
        assert_eq!(rest, Set::default());
        rest.add(set.clone());
        assert_eq!(rest, set);
    }
}
