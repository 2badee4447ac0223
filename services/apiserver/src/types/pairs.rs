//! A compact list of names and values, for the labels and selectable fields of cached objects.

use std::sync::Arc;

/// Names and their values, in two allocations however many there are. Clones share them.
#[derive(Debug, Clone)]
pub(crate) struct Pairs {
    /// Each name, followed by its value.
    text: Arc<str>,
    /// The start of each name, of its value, and of the next name.
    offsets: Arc<[[u32; 3]]>,
}

impl Pairs {
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.offsets.iter().map(|offsets| self.pair(*offsets))
    }

    /// Looks up a name by binary search. The names must be sorted.
    pub(crate) fn search(&self, name: &str) -> Option<&str> {
        let index = self.offsets.binary_search_by(|offsets| self.pair(*offsets).0.cmp(name)).ok()?;
        Some(self.pair(self.offsets[index]).1)
    }

    fn pair(&self, offsets: [u32; 3]) -> (&str, &str) {
        let [name, value, end] = offsets.map(|offset| offset as usize);
        (&self.text[name..value], &self.text[value..end])
    }
}

impl<N: AsRef<str>, V: AsRef<str>> FromIterator<(N, V)> for Pairs {
    fn from_iter<I: IntoIterator<Item = (N, V)>>(pairs: I) -> Self {
        let mut text = String::with_capacity(512);
        let mut append = |part: &str| {
            text.push_str(part);
            // An object is at most a few megabytes.
            u32::try_from(text.len()).unwrap_or(u32::MAX)
        };
        let offsets =
            pairs.into_iter().map(|(name, value)| [append(""), append(name.as_ref()), append(value.as_ref())]);
        let offsets = offsets.collect();
        Self { text: text.into(), offsets }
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
