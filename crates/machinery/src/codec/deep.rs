//! Deserializes deeply nested objects.
//!
//! `serde_json` stops at 128 levels, and an object may have [`KEPT_DEPTH`]. Every reader of objects must use this module,
//! or one user's deep object would break it for everyone.

use serde::Deserialize;
use serde_json::Deserializer;
use serde_json::de::SliceRead;

use super::KEPT_DEPTH;

/// The depth limit for parsing: an object plus its wrapper (a list, a Table row in a watch event, or a review).
const READ_DEPTH: usize = KEPT_DEPTH + 16;

/// Like [`serde_json::from_slice`].
///
/// # Errors
/// The text is not valid JSON for a `T`, or nests deeper than any wrapped object can.
pub fn from_slice<'de, T: Deserialize<'de>>(text: &'de [u8]) -> serde_json::Result<T> {
    let mut deserializer = deserializer(text);
    let value = T::deserialize(&mut deserializer)?;
    deserializer.end()?;
    Ok(value)
}

/// As [`Deserializer::from_slice`].
pub fn deserializer(text: &[u8]) -> Deserializer<SliceRead<'_>> {
    let mut deserializer = Deserializer::from_slice(text);
    if nests_within(text, READ_DEPTH) {
        deserializer.disable_recursion_limit();
    }
    deserializer
}

/// Whether the JSON of an object nests no deeper than [`KEPT_DEPTH`].
pub fn can_be_kept(text: &[u8]) -> bool {
    nests_within(text, KEPT_DEPTH)
}

fn nests_within(text: &[u8], most: usize) -> bool {
    // Fast path: few texts have that many brackets, and byte-sized sums are vectorized.
    let brackets = |chunk: &[u8]| chunk.iter().map(|byte| u8::from(matches!(byte, b'[' | b'{'))).sum::<u8>();
    if text.len() <= most || text.chunks(128).map(|chunk| usize::from(brackets(chunk))).sum::<usize>() <= most {
        return true;
    }
    let (mut depth, mut quoted) = (0_usize, false);
    let mut bytes = text.iter();
    while let Some(byte) = bytes.next() {
        match (quoted, byte) {
            (_, b'"') => quoted = !quoted,
            (true, b'\\') => _ = bytes.next(),
            (false, b'[' | b'{') if depth == most => return false,
            (false, b'[' | b'{') => depth += 1,
            (false, b']' | b'}') => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    fn lists(depth: usize) -> String {
        "[".repeat(depth) + &"]".repeat(depth)
    }

    #[test]
    fn it_reads_deeper_than_serde_does_and_not_without_end() {
        assert_eq!(from_slice::<Value>(lists(300).as_bytes()).unwrap().to_string(), lists(300));
        assert!(from_slice::<Value>(lists(1_000_000).as_bytes()).is_err());
        assert!(from_slice::<Value>(b"[] x").is_err());
    }

    #[test]
    fn brackets_count_outside_of_strings_only() {
        assert!(can_be_kept(lists(KEPT_DEPTH).as_bytes()));
        assert!(!can_be_kept(lists(KEPT_DEPTH + 1).as_bytes()));
        assert!(nests_within(br#"[[],{},"[[\"[[",[]]"#, 2));
        assert!(!nests_within(br#"["]]\\",[[]]]"#, 2));
    }
}
