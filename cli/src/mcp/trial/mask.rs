//! Replaces the values of Secrets with keyed digests, in a fork and in the change that is tried on it. No I/O.
//!
//! A patch can move a value into any error message, so the fork must not have it. Equal values stay equal, so the fork still
//! shows whether a Secret changes, and whether it may.

use std::hash::{BuildHasher as _, RandomState};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};

use crate::mcp::tools::LAST_APPLIED;

/// Each has a random key.
#[derive(Default)]
pub(super) struct Mask(RandomState);

impl Mask {
    /// Masks a Secret, or any kind of patch of one.
    pub(super) fn apply(&self, document: &mut Value) {
        let Some(operations) = document.as_array_mut() else { return self.field("", document) };
        for operation in operations {
            let path = operation["path"].as_str().unwrap_or_default().replace("~1", "/");
            operation.get_mut("value").into_iter().for_each(|value| self.field(&path, value));
        }
    }

    fn field(&self, path: &str, value: &mut Value) {
        match value {
            // A key such as `$patch` is a directive.
            Value::Object(fields) => {
                for (key, value) in fields.iter_mut().filter(|(key, _)| !key.starts_with('$')) {
                    self.field(&format!("{path}/{key}"), value);
                }
            }
            Value::String(text) if !text.is_empty() => {
                if let Some(masked) = self.text(path, text) {
                    *text = masked;
                }
            }
            _ => {}
        }
    }

    /// `None` for a public field, and for invalid base64, which the fork then rejects.
    fn text(&self, path: &str, text: &str) -> Option<String> {
        if path.starts_with("/data/") {
            return Some(STANDARD.encode(self.digest(&STANDARD.decode(text.replace(['\r', '\n'], "")).ok()?)));
        }
        if path.starts_with("/stringData/") {
            return Some(self.digest(text.as_bytes()));
        }
        // Tools keep copies of the values in annotations.
        match (path.strip_prefix("/metadata/annotations/")?, serde_json::from_str(text)) {
            (name, _) if name.starts_with("kubernetes.io/") => None,
            (LAST_APPLIED, Ok(mut manifest @ Value::Object(_))) => {
                self.field("", &mut manifest);
                Some(manifest.to_string())
            }
            _ => Some(self.digest(text.as_bytes())),
        }
    }

    /// The credentials of a registry must be JSON, so JSON stays JSON.
    fn digest(&self, value: &[u8]) -> String {
        let digest = format!("masked-{:016x}", self.0.hash_one(value));
        let is_json = serde_json::from_slice::<Value>(value).is_ok_and(|value| value.is_object());
        if is_json { json!({"value": digest}).to_string() } else { digest }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_copy_of_a_value_is_left_and_equal_values_stay_equal() {
        let mask = Mask::default();
        let masked = |mut document: Value| {
            mask.apply(&mut document);
            document
        };
        let encoded = STANDARD.encode("p!n");
        let manifest = json!({"stringData": {"pin": "p!n"}});
        let annotations = json!({LAST_APPLIED: manifest.to_string(), "example.com/copy": "p!n"});
        let secret = masked(json!({"metadata": {"name": "app", "annotations": annotations}, "data": {"pin": encoded}}));
        assert!(!secret.to_string().contains("p!n") && !secret.to_string().contains(&encoded), "{secret}");
        assert_eq!(secret["metadata"]["name"], "app");

        let stored = &secret["data"]["pin"];
        assert_eq!(*stored, STANDARD.encode(masked(manifest)["stringData"]["pin"].as_str().unwrap()));
        assert_eq!(*stored, masked(json!([{"op": "add", "path": "/data/pin", "value": encoded}]))[0]["value"]);
        assert_ne!(*stored, masked(json!({"data": {"pin": "YQ=="}}))["data"]["pin"]);
    }
}
