//! Deserializes deeply nested objects.
//!
//! `serde_json` stops at 128 levels, and an object may have [`MAX_RETAINED_DEPTH`]. Every reader of objects must use
//! this module, or one user's deep object would break it for everyone.

use serde::Deserialize;
use serde_json::Deserializer;
use serde_json::de::{SliceRead, StrRead};

use super::MAX_RETAINED_DEPTH;

/// The depth limit for parsing: an object plus its wrapper (a list, a Table row in a watch event, or a review).
const MAX_READ_DEPTH: usize = MAX_RETAINED_DEPTH + 16;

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

/// Like [`Deserializer::from_slice`].
pub fn deserializer(text: &[u8]) -> Deserializer<SliceRead<'_>> {
    let mut deserializer = Deserializer::from_slice(text);
    if nests_within(text, MAX_READ_DEPTH) {
        deserializer.disable_recursion_limit();
    }
    deserializer
}

/// Like [`deserializer`], but faster, because it checks the encoding once instead of for each string.
///
/// # Errors
/// The text is not UTF-8.
pub fn text_deserializer(text: &[u8]) -> serde_json::Result<Deserializer<StrRead<'_>>> {
    let mut deserializer = Deserializer::from_str(str::from_utf8(text).map_err(serde::de::Error::custom)?);
    if nests_within(text, MAX_READ_DEPTH) {
        deserializer.disable_recursion_limit();
    }
    Ok(deserializer)
}

/// Whether the JSON of an object nests no deeper than [`MAX_RETAINED_DEPTH`].
pub fn is_within_depth_limit(text: &[u8]) -> bool {
    nests_within(text, MAX_RETAINED_DEPTH)
}

fn nests_within(text: &[u8], max_depth: usize) -> bool {
    // Fast path: few texts have that many brackets, and byte-sized sums are vectorized.
    let brackets = |chunk: &[u8]| chunk.iter().map(|byte| u8::from(matches!(byte, b'[' | b'{'))).sum::<u8>();
    if text.len() <= max_depth || text.chunks(128).map(|chunk| usize::from(brackets(chunk))).sum::<usize>() <= max_depth
    {
        return true;
    }
    let (mut depth, mut in_string) = (0_usize, false);
    let mut bytes = text.iter();
    while let Some(byte) = bytes.next() {
        match (in_string, byte) {
            (_, b'"') => in_string = !in_string,
            (true, b'\\') => _ = bytes.next(),
            (false, b'[' | b'{') if depth == max_depth => return false,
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

    fn nested_lists(depth: usize) -> String {
        "[".repeat(depth) + &"]".repeat(depth)
    }

    #[test]
    fn depth_limit_is_raised_but_bounded() {
        assert_eq!(from_slice::<Value>(nested_lists(300).as_bytes()).unwrap().to_string(), nested_lists(300));
        assert!(from_slice::<Value>(nested_lists(1_000_000).as_bytes()).is_err());
        assert!(from_slice::<Value>(b"[] x").is_err());
    }

    #[test]
    fn ignores_brackets_in_strings() {
        assert!(is_within_depth_limit(nested_lists(MAX_RETAINED_DEPTH).as_bytes()));
        assert!(!is_within_depth_limit(nested_lists(MAX_RETAINED_DEPTH + 1).as_bytes()));
        assert!(nests_within(br#"[[],{},"[[\"[[",[]]"#, 2));
        assert!(!nests_within(br#"["]]\\",[[]]]"#, 2));
    }
}
