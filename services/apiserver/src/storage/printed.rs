//! An object serialized for the store, with the offsets of its parts so that it need not be parsed again.

use std::ops::Range;

use bytes::Bytes;
use serde::Serialize;
use serde_json::Value;

use super::parts::Parts;

/// The metadata fields that are not stored. The store itself assigns the version.
const OMITTED: [&str; 2] = ["resourceVersion", "selfLink"];

/// Member names, and the byte ranges of their values.
type MemberRanges<'a> = Vec<(&'a str, Range<usize>)>;

/// The value that is stored for an object.
pub(super) struct Printed<'a> {
    value: Vec<u8>,
    members: MemberRanges<'a>,
    metadata: MemberRanges<'a>,
}

// === impl Printed ===

impl<'a> Printed<'a> {
    pub(super) fn of(object: &'a Value) -> Self {
        Self::with_raw_member(object, None)
    }

    /// Serializes an object, using the given text for one member.
    pub(super) fn with_raw_member(object: &'a Value, raw_member: Option<(&str, &str)>) -> Self {
        let (mut value, mut metadata) = (Vec::new(), MemberRanges::new());
        let members = object.as_object().into_iter().flatten();
        let members = print(&mut value, members, |out, name, member| match (member, raw_member) {
            (_, Some((known, text))) if known == name => out.extend_from_slice(text.as_bytes()),
            (Value::Object(fields), _) if name == "metadata" => {
                let retained = fields.iter().filter(|(field, _)| !OMITTED.contains(&field.as_str()));
                metadata = print(out, retained, |out, _, field| json(out, field));
            }
            (member, _) => json(out, member),
        });
        value.push(b'\n');
        Self { value, members, metadata }
    }

    /// The text.
    pub(super) fn value(&self) -> &[u8] {
        &self.value
    }

    /// Returns the text as owned bytes.
    pub(super) fn into_value(self) -> Bytes {
        self.value.into()
    }

    /// The parts of the metadata.
    pub(super) fn metadata(&self) -> Parts<'_> {
        self.parts(&self.metadata)
    }

    /// The parts of the object.
    pub(super) fn members(&self) -> Parts<'_> {
        self.parts(&self.members)
    }

    fn parts<'s>(&'s self, places: &'s MemberRanges<'a>) -> Parts<'s> {
        let text = std::str::from_utf8(&self.value).unwrap_or_default();
        places.iter().map(|(name, location)| (*name, text.get(location.clone()).unwrap_or_default())).collect()
    }
}

/// Prints an object whose values `print_value` prints.
fn print<'a>(
    out: &mut Vec<u8>,
    members: impl Iterator<Item = (&'a String, &'a Value)>,
    mut print_value: impl FnMut(&mut Vec<u8>, &'a str, &'a Value),
) -> MemberRanges<'a> {
    let mut places = MemberRanges::new();
    out.push(b'{');
    for (name, value) in members {
        if !places.is_empty() {
            out.push(b',');
        }
        json(out, name);
        out.push(b':');
        let start = out.len();
        print_value(out, name, value);
        places.push((name.as_str(), start..out.len()));
    }
    out.push(b'}');
    places
}

fn json(out: &mut Vec<u8>, value: &impl Serialize) {
    // Writing a JSON value to memory cannot fail.
    let _ = serde_json::to_writer(out, value);
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn omits_the_resource_version() {
        let metadata = json!({"name": "a\"b", "resourceVersion": "7"});
        let object = json!({"kind": "K", "metadata": metadata, "data": {"resourceVersion": "é"}});
        let printed = Printed::of(&object);
        let text = r#"{"data":{"resourceVersion":"é"},"kind":"K","metadata":{"name":"a\"b"}}"#;
        assert_eq!(printed.value(), format!("{text}\n").as_bytes());
        assert_eq!(printed.metadata().iter().collect::<Vec<_>>(), [("name", r#""a\"b""#)]);
        assert_eq!(printed.members().get("data"), Some(r#"{"resourceVersion":"é"}"#));
        assert_eq!(Printed::of(&json!({"metadata": {}})).value(), b"{\"metadata\":{}}\n");
    }
}
