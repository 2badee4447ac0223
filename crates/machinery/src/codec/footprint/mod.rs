//! Measures the memory that a body needs once it is parsed, without building its value.
//!
//! A parsed value can be over a hundred times the size of its text, because a map with one entry takes 640 bytes. A
//! server therefore reads an untrusted body with this module first, and parses it only if it has room for the result.
//!
//! **Invariant:** a footprint covers everything that the parser builds, including what it builds before it finds a
//! syntax error. Syntax errors are left to the parser.

mod json;
mod protobuf;
#[cfg(test)]
mod tests;
mod yaml;

pub use json::{json, max_json_bytes};
pub use protobuf::protobuf;
pub use yaml::yaml;

/// A value's slot in a list or map, which may be half empty.
const VALUE_BYTES: usize = 64;
/// The first node of a B-tree.
const MAP_BYTES: usize = 640;
/// A list's first allocation.
const LIST_BYTES: usize = 64;
/// A key's slot in a map.
const KEY_BYTES: usize = 32;
/// The smallest allocation for a string.
const STRING_BYTES: usize = 16;

/// The size of a parsed body.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Footprint {
    /// The estimated memory.
    pub bytes: usize,
    /// The number of values of any type.
    pub values: usize,
    /// The number of strings and keys.
    pub strings: usize,
    /// The number of objects in lists. A null counts, because it is decoded as an empty object.
    pub items: usize,
    /// The length of a JSON document that is a list, such as a JSON patch.
    pub root_len: usize,
}

impl Footprint {
    /// The limits for a request's body. An object that fits in the store's 1.5 MiB has fewer values and non-empty
    /// strings, and needs this much memory only if it has a map for every seven bytes.
    pub const LIMIT: Self =
        Self { bytes: 160 << 20, values: 1_000_000, strings: 400_000, items: 100_000, root_len: usize::MAX };

    /// The limits for a body that changes an object of this footprint. An object that is already above
    /// [`Self::LIMIT`] can still be written back.
    #[must_use]
    pub fn limit_for_update(self) -> Self {
        self.combine(Self::LIMIT, |stored, limit| limit.max(stored + stored / 16))
    }

    /// Describes the first limit that is exceeded.
    #[must_use]
    pub fn excess(&self, limit: &Self) -> Option<String> {
        let measures = [
            (self.items, limit.items, "objects in lists"),
            (self.strings, limit.strings, "strings and keys"),
            (self.values, limit.values, "values"),
            (self.bytes, limit.bytes, "bytes of memory when parsed"),
        ];
        measures.into_iter().find(|(size, max, _)| size > max).map(|(_, max, unit)| format!("more than {max} {unit}"))
    }

    fn exceeds(&self, limit: &Self) -> bool {
        self.bytes > limit.bytes
            || self.values > limit.values
            || self.strings > limit.strings
            || self.items > limit.items
    }

    fn combine(self, other: Self, f: impl Fn(usize, usize) -> usize) -> Self {
        Self {
            bytes: f(self.bytes, other.bytes),
            values: f(self.values, other.values),
            strings: f(self.strings, other.strings),
            items: f(self.items, other.items),
            root_len: self.root_len.max(other.root_len),
        }
    }

    fn add(&mut self, other: Self) {
        *self = self.combine(other, usize::saturating_add);
    }

    fn add_value(&mut self) {
        self.values += 1;
        self.bytes += VALUE_BYTES;
    }

    fn add_string(&mut self, len: usize) {
        self.strings += 1;
        self.bytes += STRING_BYTES + len;
    }

    fn add_key(&mut self, len: usize) {
        self.add_string(len);
        self.bytes += KEY_BYTES;
    }

    /// Counts an object or a null in a list. Decoding adds fields to an empty one, so it always takes a map.
    fn add_item(&mut self) {
        self.items += 1;
        self.bytes += MAP_BYTES;
    }
}
