//! Failures of `kubectl apply` that a dry run of the manifest does not reveal.

use serde_json::{Value, json};

const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// The API server's limit on an object's annotations.
const MAX_ANNOTATION_BYTES: usize = 256 << 10;

/// Why `kubectl apply` fails, and what to do instead.
pub(super) struct Problem {
    pub(super) field: &'static str,
    pub(super) message: String,
    pub(super) remedy: &'static str,
}

/// Checks a manifest that is applied in `namespace` (empty if cluster-scoped).
pub(super) fn check(manifest: &Value, namespace: &str) -> Option<Problem> {
    if manifest["metadata"]["name"].as_str().is_none_or(str::is_empty) {
        let message = "kubectl apply requires a name and cannot use generateName".to_owned();
        return Some(Problem { field: "metadata.name", message, remedy: "kubectl create -f FILE" });
    }
    (annotation_bytes(manifest, namespace) > MAX_ANNOTATION_BYTES).then(|| Problem {
        field: "metadata.annotations",
        message: format!(
            "Too long: may not be more than {MAX_ANNOTATION_BYTES} bytes; kubectl apply copies the object into one"
        ),
        remedy: "kubectl apply --server-side -f FILE",
    })
}

/// The size of the annotations after kubectl has added its copy of a named manifest.
fn annotation_bytes(manifest: &Value, namespace: &str) -> usize {
    let mut annotations = manifest["metadata"]["annotations"].as_object().cloned().unwrap_or_default();
    annotations.remove(LAST_APPLIED);
    let existing: usize = annotations.iter().map(|(key, value)| key.len() + value.as_str().map_or(0, str::len)).sum();
    let mut copy = manifest.clone();
    copy["metadata"]["annotations"] = annotations.into();
    if !namespace.is_empty() {
        copy["metadata"]["namespace"] = json!(namespace);
    }
    let copy = format!("{copy}\n");
    // Go writes these characters as six-byte escapes.
    let escapes: usize = copy.matches(['<', '>', '&', '\u{2028}', '\u{2029}']).map(|found| 6 - found.len()).sum();
    existing + LAST_APPLIED.len() + copy.len() + escapes
}
