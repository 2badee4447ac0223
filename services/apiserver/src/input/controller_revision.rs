//! Compares the data of ControllerRevisions.
//!
//! Upstream compares the submitted bytes, so it rejects an update that only reformats them. Trireme detects
//! reformatting only by whitespace, because key order and escaping may differ from Go's.

use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;
use trireme_kinds::Kind;
use trireme_machinery::codec::deep;
use trireme_machinery::field;
use trireme_machinery::path::Path;

use crate::types::{Context, Stored};

/// The field whose original text is preserved.
pub(crate) const DATA: &str = "data";

#[derive(Deserialize)]
struct Revision<'a> {
    #[serde(borrow)]
    data: &'a RawValue,
}

fn preserves_raw_data(kind: &Kind) -> bool {
    kind.group == "apps" && kind.plural == "controllerrevisions"
}

/// Returns the text of the data in an object's JSON, if its kind preserves it. The text is on one line, as a watch
/// event must be.
pub(crate) fn extract(kind: &Kind, json: &[u8]) -> Option<String> {
    if !preserves_raw_data(kind) {
        return None;
    }
    let revision: Revision<'_> = deep::from_slice(json).ok()?;
    Some(revision.data.get().replace(['\r', '\n'], " "))
}

/// Returns the text to store when `old` becomes `new`, if it differs from this server's own serialization.
pub(crate) fn raw_data_to_store(
    context: &Context,
    kind: &Kind,
    old: Option<&Stored>,
    new: Option<&Value>,
) -> Option<String> {
    if !preserves_raw_data(kind) {
        return None;
    }
    let text = match old {
        Some(stored) => extract(kind, &stored.body.read())?,
        None => context.raw_data()?,
    };
    // Admission plugins may have changed the submitted data.
    let is_same = has_whitespace(&text) && parses_to(&text, new?.get(DATA)?);
    is_same.then_some(text)
}

/// The error for data that has the same value but different text.
pub(crate) fn check_unchanged(context: &Context, kind: &Kind, new: &Value, stored: &Stored) -> Option<field::Error> {
    if context.internal || !preserves_raw_data(kind) {
        return None;
    }
    let old = extract(kind, &stored.body.read())?;
    let data = new.get(DATA)?;
    // A patch applies to upstream's serialization, which has no whitespace.
    let sent = if context.info.verb == "patch" { data.to_string() } else { context.raw_data()? };
    let is_reformatted = old != sent && (has_whitespace(&old) || has_whitespace(&sent));
    // The kind's own validation rejects different data.
    (is_reformatted && parses_to(&old, data)).then(|| field::invalid(&Path::new(DATA), data, "field is immutable"))
}

fn parses_to(text: &str, data: &Value) -> bool {
    deep::from_slice::<Value>(text.as_bytes()).is_ok_and(|parsed| parsed == *data)
}

/// Whether a JSON text contains insignificant whitespace.
fn has_whitespace(json: &str) -> bool {
    let (mut quoted, mut escaped) = (false, false);
    json.bytes().any(|byte| {
        match byte {
            _ if escaped => escaped = false,
            b'\\' => escaped = true,
            b'"' => quoted = !quoted,
            _ => {}
        }
        !quoted && byte.is_ascii_whitespace()
    })
}

#[cfg(test)]
mod tests {
    use trireme_kinds::Registry;

    use super::*;

    #[test]
    fn finds_raw_data_and_its_whitespace() {
        let find = |group: &str, resource: &str, json: &str| {
            extract(&Registry::builtin().by_resource(group, "v1", resource).unwrap(), json.as_bytes())
        };
        let text = "{ \"revision\": 1, \"data\" : {\"a\":\n1} }";
        assert_eq!(find("apps", "controllerrevisions", text).as_deref(), Some("{\"a\": 1}"));
        assert_eq!(find("apps", "controllerrevisions", "{\"revision\":1}"), None);
        assert_eq!(find("", "configmaps", text), None);
        for (json, expected) in [
            (r#"{"a":1}"#, false),
            (r#"{"a b":"c \" d\\"}"#, false),
            (r#"{"a":"\\" }"#, true),
            (r#"{"a":[1, 2]}"#, true),
        ] {
            assert_eq!(has_whitespace(json), expected, "{json}");
        }
    }
}
