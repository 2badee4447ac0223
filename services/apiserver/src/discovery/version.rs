//! `/version`.

use serde_json::{Value, json};

/// The version whose API is served. Clients and conformance tests read it, so it is Kubernetes' own.
#[must_use]
pub(crate) fn version() -> Value {
    json!({
        "major": "1",
        "minor": "37",
        "emulationMajor": "1",
        "emulationMinor": "37",
        "minCompatibilityMajor": "1",
        "minCompatibilityMinor": "36",
        "gitVersion": trireme_service::reported_version(),
        "gitCommit": "$Format:%H$",
        "gitTreeState": "clean",
        "buildDate": "1970-01-01T00:00:00Z",
        "goVersion": "go1.26.8",
        "compiler": "gc",
        "platform": format!("linux/{}", trireme_machinery::go::architecture()),
    })
}
