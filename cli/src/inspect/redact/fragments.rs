//! Finds the start or end of a secret in a text that was cut before it was read. No I/O.
//!
//! The kubelet keeps only the end of a termination message and the start of a probe's output, the recorder shortens
//! Events and spans, and a log's tail may begin within a value.

use std::{collections::HashMap, ops::Range};

use regex::Regex;

use super::{MIN_VALUE_BYTES, any_of};

/// The shortest part that is removed anywhere. A shorter one is removed only where a long text starts or ends.
const MIN_FRAGMENT_BYTES: usize = 12;
/// A shorter text is a name or a word, and was not cut.
const MIN_CUT_TEXT_BYTES: usize = 64;
/// What may remain or be added where a text was cut.
const CUT_MARKS: [char; 3] = ['\n', '…', char::REPLACEMENT_CHARACTER];

#[derive(Default)]
pub(super) struct Fragments {
    values: Vec<String>,
    /// The indexes of the values that start with a short text, and of those that end with it.
    anchors: HashMap<String, [Vec<usize>; 2]>,
    any_anchor: Option<Regex>,
}

impl Fragments {
    pub(super) fn new(values: Vec<String>) -> anyhow::Result<Self> {
        let mut anchors = HashMap::<String, [Vec<usize>; 2]>::new();
        for (index, value) in values.iter().enumerate().filter(|(_, value)| value.len() > MIN_VALUE_BYTES) {
            let start = &value[..value.ceil_char_boundary(MIN_VALUE_BYTES)];
            let end = &value[value.floor_char_boundary(value.len() - MIN_VALUE_BYTES)..];
            for (side, anchor) in [start, end].into_iter().enumerate() {
                anchors.entry(anchor.to_owned()).or_default()[side].push(index);
            }
        }
        Ok(Self { any_anchor: any_of(anchors.keys())?, anchors, values })
    }

    pub(super) fn find(&self, text: &str) -> Vec<Range<usize>> {
        let first = text.len() - text.trim_start_matches(CUT_MARKS).len();
        let last = text.trim_end_matches(CUT_MARKS).len();
        let may_be_cut = text.len() >= MIN_CUT_TEXT_BYTES;
        let mut ranges = Vec::new();
        let mut position = 0;
        while let Some(anchor) = self.any_anchor.as_ref().and_then(|anchors| anchors.find_at(text, position)) {
            position = text.ceil_char_boundary(anchor.start() + 1);
            let Some([starting, ending]) = self.anchors.get(anchor.as_str()) else { continue };
            let after = &text[anchor.start()..];
            let before = &text[..anchor.end()];
            let starts = starting.iter().map(|index| common_length(self.values[*index].chars(), after.chars()));
            if let Some(range) = starts.max().map(|length| anchor.start()..anchor.start() + length)
                && (range.len() >= MIN_FRAGMENT_BYTES || may_be_cut && range.end >= last)
            {
                // Otherwise a repetitive value would take quadratic time.
                position = position.max(text.floor_char_boundary(range.end - MIN_VALUE_BYTES));
                ranges.push(range);
            }
            let ends =
                ending.iter().map(|index| common_length(self.values[*index].chars().rev(), before.chars().rev()));
            let range = ends.max().map(|length| anchor.end() - length..anchor.end());
            ranges.extend(range.filter(|it| it.len() >= MIN_FRAGMENT_BYTES || may_be_cut && it.start <= first));
        }
        ranges
    }
}

/// In bytes.
fn common_length(a: impl Iterator<Item = char>, b: impl Iterator<Item = char>) -> usize {
    a.zip(b).take_while(|(a, b)| a == b).map(|(a, _)| a.len_utf8()).sum()
}
