//! The names of the objects that have been read. They are public, and a reader needs them, even where a Secret repeats one.

use std::{collections::BTreeSet, ops::Range};

use serde_json::Value;

const MAX_NAME_BYTES: usize = 253;
/// Fields whose value is an object's name.
const REFERENCES: [&str; 6] =
    ["claimName", "nodeName", "secretName", "serviceAccountName", "serviceName", "volumeName"];
/// Fields with a `name` that a reader may have to repeat. So have those that end in `Ref` or `Statuses`.
const NAMED: [&str; 7] =
    ["metadata", "containers", "initContainers", "volumes", "volumeMounts", "configMap", "service"];

#[derive(Default)]
pub(super) struct Names(BTreeSet<String>);

impl Names {
    /// Adds the names in the value of the field `key`.
    pub(super) fn learn(&mut self, key: &str, value: &Value) {
        match value {
            _ if is_free_form(key) => {}
            Value::String(name) if REFERENCES.contains(&key) => _ = self.0.insert(name.clone()),
            Value::Array(items) => items.iter().for_each(|item| self.learn(key, item)),
            Value::Object(fields) => {
                let is_reference = ["kind", "resource"].iter().any(|field| fields.contains_key(*field));
                if is_reference || NAMED.contains(&key) || key.ends_with("Ref") || key.ends_with("Statuses") {
                    let names = ["name", "namespace", "generateName"].map(|field| value[field].as_str());
                    self.0.extend(names.into_iter().flatten().map(|name| name.trim_end_matches('-').to_owned()));
                }
                fields.iter().for_each(|(key, value)| self.learn(key, value));
            }
            _ => {}
        }
    }

    pub(super) fn contains(&self, name: &str) -> bool {
        self.0.contains(name)
    }

    /// The word around a part of a text, if that word starts with a name that includes the part. A Pod's name starts with
    /// its Deployment's, and a host name with its Service's.
    pub(super) fn word_around(&self, text: &str, part: &Range<usize>) -> Option<Range<usize>> {
        let bytes = text.as_bytes();
        let is_in_word = |byte: &&u8| byte.is_ascii_alphanumeric() || b"-.".contains(byte);
        let start = part.start - bytes[..part.start].iter().rev().take(MAX_NAME_BYTES).take_while(is_in_word).count();
        let end = part.end + bytes[part.end..].iter().take(MAX_NAME_BYTES).take_while(is_in_word).count();
        let mut boundaries = (part.end..=end).filter(|at| !bytes.get(*at).is_some_and(u8::is_ascii_alphanumeric));
        let is_name = boundaries.any(|at| text.get(start..at).is_some_and(|name| self.contains(name)));
        is_name.then(|| start..start + text[start..end].trim_end_matches('.').len())
    }
}

/// Whether the user chooses the keys of this field.
pub(super) fn is_free_form(key: &str) -> bool {
    matches!(key, "data" | "binaryData" | "stringData" | "annotations")
}

/// Whether a name in this field refers to its object. Elsewhere, the same word may be the password.
pub(super) fn may_name(key: &str) -> bool {
    key.ends_with("Name")
        || matches!(
            key,
            "name" | "namespace" | "labels" | "selector" | "matchLabels" | "image" | "cells" | "message" | "note"
        )
}
