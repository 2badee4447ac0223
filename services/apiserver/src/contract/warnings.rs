//! A request's warnings. They are sent as headers, within the limits of upstream's `filters.WithWarningRecorder`.

use std::collections::HashSet;

/// The limit on the total characters of all warnings. Above it each warning is truncated, and if they still exceed it,
/// further ones are dropped.
const TOTAL: usize = 4096;
/// The length of a truncated warning, in characters.
const TRUNCATED: usize = 256;

/// Warnings in insertion order, without duplicates.
#[derive(Debug, Default)]
pub(super) struct Warnings {
    seen: HashSet<String>,
    texts: Vec<String>,
    /// The total characters of all warnings, in full and when truncated.
    whole: usize,
    truncated: usize,
}

impl Warnings {
    /// Adds a warning if there is room.
    pub(super) fn add(&mut self, text: String) {
        let is_full = self.whole > TOTAL && self.truncated >= TOTAL;
        if is_full || text.is_empty() || !self.seen.insert(text.clone()) {
            return;
        }
        let length = text.chars().count();
        self.whole += length;
        self.truncated += length.min(TRUNCATED);
        self.texts.push(text);
    }

    /// Returns the warnings as they are sent.
    pub(super) fn texts(&self) -> Vec<String> {
        let max = if self.whole > TOTAL { TRUNCATED } else { TOTAL };
        self.texts.iter().map(|text| text.chars().take(max).collect()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the lengths sent for `count` warnings of one length, each added twice.
    fn sent(count: usize, length: usize) -> Vec<usize> {
        let mut warnings = Warnings::default();
        (0..2 * count).for_each(|n| warnings.add(format!("{:é>length$}", n / 2)));
        warnings.texts().iter().map(|text| text.chars().count()).collect()
    }

    #[test]
    fn warnings_are_truncated_and_then_dropped() {
        assert_eq!(sent(2, 2048), [2048; 2]);
        assert_eq!(sent(3, 2048), [256; 3]);
        assert_eq!(sent(100, 2048), [256; 16]);
        assert_eq!(sent(100, 128), [128; 33]);
    }
}
