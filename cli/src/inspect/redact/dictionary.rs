//! Finds any of many values in a text, whole or cut. No I/O.
//!
//! The values are searched in sorted order, so the memory is little more than their own size. An automaton would take many
//! times that, and a cluster's certificates alone can be tens of megabytes.

use std::{collections::BTreeSet, ops::Range};

use super::MIN_VALUE_BYTES;

/// The shortest part that is removed anywhere. A shorter one is removed only where a long text starts or ends.
const MIN_FRAGMENT_BYTES: usize = 12;
/// A shorter text is a name or a word, and was not cut.
const MIN_CUT_TEXT_BYTES: usize = 64;
/// What may remain or be added where a text was cut.
const CUT_MARKS: [char; 3] = ['\n', '…', char::REPLACEMENT_CHARACTER];
/// With this many, about one position in sixteen is searched in vain.
const SLOTS_PER_VALUE: usize = 32;

#[derive(Default)]
pub(super) struct Dictionary {
    /// Sorted.
    values: Vec<String>,
    /// Their indexes, sorted by their bytes from last to first.
    by_end: Vec<usize>,
    /// By the hash of a few bytes, whether a value may start or end with them.
    anchors: Vec<bool>,
}

impl Dictionary {
    pub(super) fn new(values: BTreeSet<String>) -> Self {
        let values = Vec::from_iter(values.into_iter().filter(|value| value.len() >= MIN_VALUE_BYTES));
        let mut by_end = Vec::from_iter(0..values.len());
        by_end.sort_unstable_by(|a, b| values[*a].bytes().rev().cmp(values[*b].bytes().rev()));
        let slots = values.len() * SLOTS_PER_VALUE;
        let mut anchors = vec![false; slots];
        for value in values.iter().map(String::as_bytes) {
            anchors[hash(&value[..MIN_VALUE_BYTES]) % slots] = true;
            anchors[hash(&value[value.len() - MIN_VALUE_BYTES..]) % slots] = true;
        }
        Self { values, by_end, anchors }
    }

    /// The positions at which the first or the last bytes of a value may be.
    fn candidates(&self, text: &str) -> Vec<usize> {
        let text = if self.values.is_empty() { "" } else { text };
        let windows = text.as_bytes().windows(MIN_VALUE_BYTES).enumerate();
        windows.filter(|(_, window)| self.anchors[hash(window) % self.anchors.len()]).map(|(at, _)| at).collect()
    }

    /// The whole values in a text. Of those that start at one position, it is the longest.
    pub(super) fn find(&self, text: &str) -> Vec<Range<usize>> {
        let mut ranges = Vec::<Range<usize>>::new();
        for start in self.candidates(text) {
            if ranges.last().is_none_or(|last| last.end <= start) {
                ranges.extend(self.longest_value(&text.as_bytes()[start..]).map(|length| start..start + length));
            }
        }
        ranges
    }

    /// The length of the longest value with which `text` starts.
    fn longest_value(&self, mut text: &[u8]) -> Option<usize> {
        loop {
            let previous = self.values[..self.values.partition_point(|value| value.as_bytes() <= text)].last()?;
            let common = common_length(previous.as_bytes().iter(), text.iter());
            if common == previous.len() {
                return Some(common);
            }
            text = &text[..common];
        }
    }

    /// The starts and ends of values in a text that was cut before it was read. The kubelet keeps only the end of a
    /// termination message and the start of a probe's output, the recorder shortens Events and spans, and a log's tail may
    /// begin within a value.
    pub(super) fn find_fragments(&self, text: &str) -> Vec<Range<usize>> {
        let first = text.len() - text.trim_start_matches(CUT_MARKS).len();
        let last = text.trim_end_matches(CUT_MARKS).len();
        let is_fragment = |range: &Range<usize>, is_at_edge: bool| {
            range.len()
                >= if is_at_edge && text.len() >= MIN_CUT_TEXT_BYTES { MIN_VALUE_BYTES } else { MIN_FRAGMENT_BYTES }
        };
        let mut ranges = Vec::new();
        let mut next = 0;
        for start in self.candidates(text) {
            if start < next {
                continue;
            }
            let range = start..text.floor_char_boundary(start + self.longest_start(&text.as_bytes()[start..]));
            if is_fragment(&range, range.end >= last) {
                // Otherwise a repetitive value would take quadratic time.
                next = range.end - MIN_VALUE_BYTES;
                ranges.push(range);
            }
            let end = start + MIN_VALUE_BYTES;
            let range = text.ceil_char_boundary(end - self.longest_end(&text.as_bytes()[..end]))..end;
            if is_fragment(&range, range.start <= first) {
                ranges.push(range);
            }
        }
        ranges
    }

    /// The most bytes with which both `text` and a value start.
    fn longest_start(&self, text: &[u8]) -> usize {
        let nearest = neighbors(&self.values, |value| value.as_bytes() <= text);
        nearest.iter().map(|value| common_length(value.as_bytes().iter(), text.iter())).max().unwrap_or_default()
    }

    /// The most bytes with which both `text` and a value end.
    fn longest_end(&self, text: &[u8]) -> usize {
        let reversed = |index: &usize| self.values[*index].as_bytes().iter().rev();
        let nearest = neighbors(&self.by_end, |index| reversed(index).le(text.iter().rev()));
        nearest.iter().map(|index| common_length(reversed(index), text.iter().rev())).max().unwrap_or_default()
    }
}

/// The last item that `is_before` a text, and the next one. No other has more in common with that text.
fn neighbors<T>(sorted: &[T], is_before: impl Fn(&T) -> bool) -> &[T] {
    let point = sorted.partition_point(is_before);
    &sorted[point.saturating_sub(1)..sorted.len().min(point + 1)]
}

fn hash(bytes: &[u8]) -> usize {
    bytes.iter().fold(0, |hash: usize, byte| hash.wrapping_mul(257).wrapping_add(usize::from(*byte)))
}

fn common_length<'a, 'b>(a: impl Iterator<Item = &'a u8>, b: impl Iterator<Item = &'b u8>) -> usize {
    a.zip(b).take_while(|(a, b)| a == b).count()
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

    use super::*;

    #[test]
    fn it_finds_what_a_regular_expression_finds_and_splits_no_character() {
        let mut random = StdRng::seed_from_u64(1);
        // These share their first or their last byte.
        let mut word = |length| String::from_iter((0..length).map(|_| ['a', 'ä', 'ö', 'Ĥ'][random.random_range(0..4)]));
        let mut count = 0;
        for _ in 0..50 {
            let mut values = Vec::from_iter((0..40).map(|n| word(3 + n % 6)).filter(|it| it.len() >= MIN_VALUE_BYTES));
            let text = word(200) + &values[..8].concat();
            values.sort_by_key(|value| std::cmp::Reverse(value.len()));
            let pattern = regex::Regex::new(&values.join("|")).unwrap();
            let dictionary = Dictionary::new(values.into_iter().collect());
            let found = dictionary.find(&text);
            assert_eq!(found, Vec::from_iter(pattern.find_iter(&text).map(|found| found.range())));
            assert!(dictionary.find_fragments(&text).into_iter().all(|range| text.get(range).is_some()));
            count += found.len();
        }
        assert!(count > 400, "{count}");
    }
}
