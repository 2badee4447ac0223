//! Serializes an object without some of its metadata, and without copying it.

use serde::ser::{Serialize, SerializeMap as _, Serializer};
use serde_json::{Map, Value};

/// Serializes `object` without these fields of its metadata.
#[derive(Debug, Clone, Copy)]
pub struct Trimmed<'a> {
    /// The object.
    pub object: &'a Value,
    /// The names of the metadata fields to omit.
    pub without: &'a [&'a str],
}

struct Metadata<'a> {
    fields: &'a Map<String, Value>,
    omitted: &'a [&'a str],
}

impl Serialize for Trimmed<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Value::Object(object) = self.object else { return self.object.serialize(serializer) };
        let mut out = serializer.serialize_map(Some(object.len()))?;
        for (key, value) in object {
            match value {
                Value::Object(fields) if key == "metadata" => {
                    out.serialize_entry(key, &Metadata { fields, omitted: self.without })?;
                }
                _ => out.serialize_entry(key, value)?,
            }
        }
        out.end()
    }
}

impl Serialize for Metadata<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.fields.iter().filter(|(key, _)| !self.omitted.contains(&key.as_str())))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_metadata_is_trimmed() {
        let object = json!({"metadata": {"name": "a", "uid": "u"}, "spec": {"uid": "u"}, "uid": "u"});
        let serialized = serde_json::to_value(Trimmed { object: &object, without: &["uid"] }).unwrap();
        assert_eq!(serialized, json!({"metadata": {"name": "a"}, "spec": {"uid": "u"}, "uid": "u"}));
        let text = json!("text");
        assert_eq!(serde_json::to_value(Trimmed { object: &text, without: &["uid"] }).unwrap(), text);
    }
}
