//! A request's warnings. They are sent as headers, within the limits of upstream's `filters.WithWarningRecorder`.

use std::collections::HashSet;

/// The limit on the total characters of all warnings. Above it each warning is truncated, and if they still exceed it,
/// further ones are dropped.
const MAX_TOTAL_CHARS: usize = 4096;
/// The length of a truncated warning, in characters.
const TRUNCATED_CHARS: usize = 256;

/// Warnings in insertion order, without duplicates.
#[derive(Debug, Default)]
pub(super) struct Warnings {
    seen: HashSet<String>,
    texts: Vec<String>,
    /// The total characters of all warnings, in full and when truncated.
    full_chars: usize,
    truncated_chars: usize,
}

impl Warnings {
    /// Adds a warning if there is room.
    pub(super) fn add(&mut self, text: String) {
        let is_full = self.full_chars > MAX_TOTAL_CHARS && self.truncated_chars >= MAX_TOTAL_CHARS;
        if is_full || text.is_empty() || !self.seen.insert(text.clone()) {
            return;
        }
        let length = text.chars().count();
        self.full_chars += length;
        self.truncated_chars += length.min(TRUNCATED_CHARS);
        self.texts.push(text);
    }

    /// Returns the warnings as they are sent.
    pub(super) fn texts(&self) -> Vec<String> {
        let max = if self.full_chars > MAX_TOTAL_CHARS { TRUNCATED_CHARS } else { MAX_TOTAL_CHARS };
        self.texts.iter().map(|text| text.chars().take(max).collect()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the lengths sent for `count` warnings of one length, each added twice.
    fn sent_lengths(count: usize, length: usize) -> Vec<usize> {
        let mut warnings = Warnings::default();
        (0..2 * count).for_each(|n| warnings.add(format!("{:é>length$}", n / 2)));
        warnings.texts().iter().map(|text| text.chars().count()).collect()
    }

    #[test]
    fn warnings_are_truncated_and_then_dropped() {
        assert_eq!(sent_lengths(2, 2048), [2048; 2]);
        assert_eq!(sent_lengths(3, 2048), [256; 3]);
        assert_eq!(sent_lengths(100, 2048), [256; 16]);
        assert_eq!(sent_lengths(100, 128), [128; 33]);
    }
}
