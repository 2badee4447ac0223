//! Defaults of CustomResourceDefinitions.

use serde_json::{Value, json};
use trireme_machinery::schema::DefaultFn;

use crate::defaults::{Object, ensure_object, set_if_absent, set_if_empty, text};

/// The defaulting functions, by type name.
pub(crate) const DEFAULTS: &[(&str, DefaultFn)] = &[
    ("io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1.CustomResourceDefinition", definition),
    ("io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1.ServiceReference", |o| set_if_absent(o, "port", 443)),
];

fn definition(definition: &mut Object) {
    let Some(spec) = ensure_object(definition, "spec") else { return };
    set_if_absent(spec, "conversion", json!({"strategy": "None"}));
    if let Some(names) = ensure_object(spec, "names") {
        let kind = text(names, "kind").to_owned();
        if !kind.is_empty() {
            set_if_empty(names, "singular", kind.to_lowercase());
            set_if_empty(names, "listKind", format!("{kind}List"));
        }
    }
    let storage_version = spec
        .get("versions")
        .and_then(Value::as_array)
        .and_then(|vs| vs.iter().find(|v| v["storage"] == true))
        .map(|v| v["name"].clone());
    if let (Some(storage_version), Some(status)) = (storage_version, ensure_object(definition, "status")) {
        set_if_empty(status, "storedVersions", json!([storage_version]));
    }
}
