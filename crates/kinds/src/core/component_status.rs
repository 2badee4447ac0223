//! ComponentStatus (v1).

use serde_json::Value;

use crate::definition::Definition;
use crate::table::{NAME, TableColumn, column, literal};
use crate::{cells, json};

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("", "v1", "ComponentStatus", "componentstatuses")
        .cluster_scoped()
        .short_names(&["cs"])
        .deprecated("v1 ComponentStatus is deprecated in v1.19+")
        .only_verbs(&["get", "list"])
        .not_stored()
        .table(TABLE)
}

/// The columns of `kubectl get`.
static TABLE: &[TableColumn] = &[
    NAME,
    column("Status", "string", literal("Status of the component conditions"), |o, _| health(o, "status")),
    column("Message", "string", literal("Message of the component conditions"), |o, _| health(o, "message")),
    column("Error", "string", literal("Error of the component conditions"), |o, _| health(o, "error")),
];

fn health(component: &Value, key: &str) -> Value {
    let condition = json::list(component, "conditions").iter().find(|c| c["type"] == "Healthy");
    match (key, condition) {
        ("status", None) => "Unknown".into(),
        ("status", Some(c)) if c["status"] == "True" => "Healthy".into(),
        ("status", Some(_)) => "Unhealthy".into(),
        (_, None) => "".into(),
        (key, Some(c)) => cells::text(c, key),
    }
}
