//! The recorded documents of Kubernetes.

use serde_json::Value;
use trireme_testkit::golden;

/// A recorded document.
pub(crate) fn document(name: &str) -> Option<Value> {
    let text = std::fs::read_to_string(golden()?.join("documents").join(name)).unwrap();
    Some(serde_json::from_str(&text).unwrap())
}
