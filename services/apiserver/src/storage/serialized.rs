//! An object serialized for the store, with the offsets of its parts so that it need not be parsed again.

use std::ops::Range;

use bytes::Bytes;
use serde_json::Value;

use super::raw_object::RawObject;

/// The metadata fields that are not stored. The store itself assigns the version.
const OMITTED_METADATA: [&str; 2] = ["resourceVersion", "selfLink"];
/// Room for a typical Pod.
const INITIAL_CAPACITY: usize = 8 << 10;

/// Member names, and the byte ranges of their values.
type MemberRanges<'a> = Vec<(&'a str, Range<usize>)>;

/// Parts of an object that are serialized already. Each replaces the value that the object has there.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct RawParts<'a> {
    /// A member's name, and its text.
    pub(crate) member: Option<(&'a str, &'a str)>,
    /// The text of `metadata.managedFields`.
    pub(crate) managed_fields: Option<&'a str>,
}

/// The value that is stored for an object.
pub(super) struct Serialized<'a> {
    value: String,
    members: MemberRanges<'a>,
    metadata: MemberRanges<'a>,
}

// === impl Serialized ===

impl<'a> Serialized<'a> {
    pub(super) fn new(object: &'a Value) -> Self {
        Self::with_raw_parts(object, RawParts::default())
    }

    pub(super) fn with_raw_parts(object: &'a Value, raw: RawParts<'_>) -> Self {
        let mut value = Vec::with_capacity(INITIAL_CAPACITY);
        let mut metadata = MemberRanges::new();
        let members = object.as_object().into_iter().flatten();
        let members = write_object(&mut value, members, |out, name, member| match (member, raw.member) {
            (_, Some((raw_name, text))) if raw_name == name => out.extend_from_slice(text.as_bytes()),
            (Value::Object(fields), _) if name == "metadata" => {
                let retained = fields.iter().filter(|(field, _)| !OMITTED_METADATA.contains(&field.as_str()));
                metadata = write_object(out, retained, |out, name, field| match raw.managed_fields {
                    Some(text) if name == "managedFields" => out.extend_from_slice(text.as_bytes()),
                    _ => write_json(out, field),
                });
            }
            (member, _) => write_json(out, member),
        });
        value.push(b'\n');
        // Every part that was written is UTF-8.
        Self { value: String::from_utf8(value).unwrap_or_default(), members, metadata }
    }

    /// The text.
    pub(super) fn value(&self) -> &[u8] {
        self.value.as_bytes()
    }

    /// Returns the text as owned bytes.
    pub(super) fn into_bytes(self) -> Bytes {
        self.value.into()
    }

    /// The members of the metadata.
    pub(super) fn metadata(&self) -> RawObject<'_> {
        self.raw_object(&self.metadata)
    }

    /// The members of the object.
    pub(super) fn members(&self) -> RawObject<'_> {
        self.raw_object(&self.members)
    }

    fn raw_object<'s>(&'s self, ranges: &'s MemberRanges<'a>) -> RawObject<'s> {
        ranges.iter().map(|(name, range)| (*name, self.value.get(range.clone()).unwrap_or_default())).collect()
    }
}

/// Writes an object, using `write_value` for its values.
fn write_object<'a>(
    out: &mut Vec<u8>,
    members: impl Iterator<Item = (&'a String, &'a Value)>,
    mut write_value: impl FnMut(&mut Vec<u8>, &'a str, &'a Value),
) -> MemberRanges<'a> {
    let mut ranges = MemberRanges::new();
    out.push(b'{');
    for (name, value) in members {
        if !ranges.is_empty() {
            out.push(b',');
        }
        write_string(out, name);
        out.push(b':');
        let start = out.len();
        write_value(out, name, value);
        ranges.push((name.as_str(), start..out.len()));
    }
    out.push(b'}');
    ranges
}

/// Writes what `serde_json` would, but faster for an object's many short strings.
fn write_json(out: &mut Vec<u8>, value: &Value) {
    match value {
        Value::String(text) => write_string(out, text),
        Value::Object(members) if !members.is_empty() => {
            for (index, (name, member)) in members.iter().enumerate() {
                out.push(if index == 0 { b'{' } else { b',' });
                write_string(out, name);
                out.push(b':');
                write_json(out, member);
            }
            out.push(b'}');
        }
        Value::Array(items) if !items.is_empty() => {
            for (index, item) in items.iter().enumerate() {
                out.push(if index == 0 { b'[' } else { b',' });
                write_json(out, item);
            }
            out.push(b']');
        }
        other => trireme_machinery::infallible::serialized(serde_json::to_writer(out, other)),
    }
}

pub(super) fn write_string(out: &mut Vec<u8>, text: &str) {
    if needs_escapes(text.as_bytes()) {
        trireme_machinery::infallible::serialized(serde_json::to_writer(out, text));
        return;
    }
    out.push(b'"');
    out.extend_from_slice(text.as_bytes());
    out.push(b'"');
}

fn needs_escapes(text: &[u8]) -> bool {
    let is_special = |byte: &u8| (*byte < b' ') | (*byte == b'"') | (*byte == b'\\');
    // Without an early exit, the compiler checks the eight bytes at once.
    let has_special = |chunk: &[u8; 8]| chunk.iter().fold(false, |found, byte| found | is_special(byte));
    match text.last_chunk() {
        Some(last) => has_special(last) || text.as_chunks().0.iter().any(has_special),
        None => text.iter().any(is_special),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn omits_the_resource_version() {
        let metadata = json!({"name": "a\"b", "resourceVersion": "7"});
        let object = json!({"kind": "K", "metadata": metadata, "data": {"resourceVersion": "é"}});
        let serialized = Serialized::new(&object);
        let text = r#"{"data":{"resourceVersion":"é"},"kind":"K","metadata":{"name":"a\"b"}}"#;
        assert_eq!(serialized.value(), format!("{text}\n").as_bytes());
        assert_eq!(serialized.metadata().iter().collect::<Vec<_>>(), [("name", r#""a\"b""#)]);
        assert_eq!(serialized.members().get("data"), Some(r#"{"resourceVersion":"é"}"#));
        assert_eq!(Serialized::new(&json!({"metadata": {}})).value(), b"{\"metadata\":{}}\n");
    }

    proptest::proptest! {
        #[test]
        fn json_is_written_as_serde_writes_it(text in "[a-zé]{0,20}[\\x00-\\x23\\x5c\\x7f]?[a-z]{0,20}") {
            let value = serde_json::json!({&text: [&text, 1, -0.5, null, true, [], {}], "other": {"a": &text, "b": [[1]]}});
            let mut written = Vec::new();
            write_json(&mut written, &value);
            proptest::prop_assert_eq!(written, serde_json::to_vec(&value).unwrap());
        }
    }
}
