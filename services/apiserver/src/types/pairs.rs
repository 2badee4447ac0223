//! Compact lists for the labels and selectable fields of cached objects.

use std::cmp::Ordering;
use std::sync::Arc;

/// Strings in two allocations, however many there are. Clones share them.
#[derive(Debug, Clone)]
pub(crate) struct Strings {
    text: Arc<str>,
    /// Where each string ends.
    ends: Arc<[u32]>,
}

/// Names and their values.
#[derive(Debug, Clone)]
pub(crate) struct Pairs(Strings);

// === impl Strings ===

impl Strings {
    pub(crate) fn get(&self, index: usize) -> &str {
        let start = index.checked_sub(1).map_or(0, |previous| self.ends[previous]);
        &self.text[start as usize..self.ends[index] as usize]
    }
}

impl<S: AsRef<str>> FromIterator<S> for Strings {
    fn from_iter<I: IntoIterator<Item = S>>(strings: I) -> Self {
        let mut text = String::with_capacity(512);
        let append = |string: S| {
            text.push_str(string.as_ref());
            // An object is at most a few megabytes.
            u32::try_from(text.len()).unwrap_or(u32::MAX)
        };
        let ends = strings.into_iter().map(append).collect();
        Self { text: text.into(), ends }
    }
}

// === impl Pairs ===

impl Pairs {
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        (0..self.0.ends.len()).step_by(2).map(|index| (self.0.get(index), self.0.get(index + 1)))
    }

    /// Looks up a name by binary search. The names must be sorted.
    pub(crate) fn search(&self, name: &str) -> Option<&str> {
        let mut candidates = 0..self.0.ends.len() / 2;
        while !candidates.is_empty() {
            let middle = candidates.start.midpoint(candidates.end);
            match self.0.get(2 * middle).cmp(name) {
                Ordering::Less => candidates.start = middle + 1,
                Ordering::Equal => return Some(self.0.get(2 * middle + 1)),
                Ordering::Greater => candidates.end = middle,
            }
        }
        None
    }
}

impl<S: AsRef<str>> FromIterator<(S, S)> for Pairs {
    fn from_iter<I: IntoIterator<Item = (S, S)>>(pairs: I) -> Self {
        Self(pairs.into_iter().flat_map(<[S; 2]>::from).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pairs_keep_their_boundaries() {
        let expected = [("", ""), ("a", ""), ("ab", "c\0"), ("é", "ü")];
        let pairs: Pairs = expected.into_iter().collect();
        assert_eq!(pairs.iter().collect::<Vec<_>>(), expected);
        for (name, value) in expected {
            assert_eq!(pairs.search(name), Some(value));
        }
        assert_eq!(pairs.search("abc"), None);
    }
}
