//! Encodes each part of a document as soon as it is built.
//!
//! As JSON values the parts would take ten times the memory, which the allocator would keep after one rare request.

use std::collections::BTreeMap;
use std::io::{self, Write};

use serde::Serialize;
use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};
use trireme_machinery::codec::deep;
use trireme_machinery::infallible;

/// Encoded values by their key.
#[derive(Debug, Default, Serialize)]
#[serde(transparent)]
pub(super) struct EncodedMap(BTreeMap<String, Box<RawValue>>);

impl EncodedMap {
    /// Adds a part, or replaces it.
    pub(super) fn put(&mut self, key: String, part: &Value) {
        self.0.insert(key, infallible::serialized(to_raw_value(part)));
    }

    /// Adds a part unless it exists.
    pub(super) fn put_if_absent(&mut self, key: &str, part: &Value) {
        if !self.0.contains_key(key) {
            self.put(key.to_owned(), part);
        }
    }

    /// Decodes the parts one at a time.
    pub(super) fn for_each(&self, mut f: impl FnMut(&str, Value)) {
        for (key, text) in &self.0 {
            // An encoded value always decodes.
            if let Ok(value) = deep::from_slice(text.get().as_bytes()) {
                f(key, value);
            }
        }
    }

    /// Whether there are no parts.
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The keys.
    pub(super) fn keys(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// Writes the entries into an enclosing JSON object, each preceded by a comma. `first` omits the leading comma.
    pub(super) fn write_entries(&self, mut first: bool, out: &mut dyn Write) -> io::Result<()> {
        for (key, text) in &self.0 {
            if !std::mem::take(&mut first) {
                out.write_all(b",")?;
            }
            serde_json::to_writer(&mut *out, key)?;
            out.write_all(b":")?;
            out.write_all(text.get().as_bytes())?;
        }
        Ok(())
    }
}
