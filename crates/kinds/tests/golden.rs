//! Documents recorded from Kubernetes.

use serde_json::Value;
use trireme_testkit::golden;

/// A recorded document.
pub(crate) fn document(name: &str) -> Value {
    let directory = golden().expect("TRIREME_GOLDEN is not set");
    let text = std::fs::read_to_string(directory.join("documents").join(name)).unwrap();
    serde_json::from_str(&text).unwrap()
}
