//! IPAddress (v1 of networking.k8s.io).

use crate::check::JsonField;
use crate::declarative::validate_immutable;
use jiff::Timestamp;
use serde_json::Value;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::names;

use crate::definition::Definition;
use crate::hooks::{Context, Hooks};
use crate::json;
use crate::rules::NameRule;
use crate::table::{AGE, NAME, TableColumn, column, field};

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("networking.k8s.io", "v1", "IPAddress", "ipaddresses")
        .cluster_scoped()
        .short_names(&["ip"])
        .name_rule(NameRule::IpAddress)
        .hooks(IpAddress)
}

#[derive(Debug)]
struct IpAddress;

impl Hooks for IpAddress {
    fn table(&self) -> &'static [TableColumn] {
        TABLE
    }

    fn validate(&self, obj: &Value, _: &Context<'_>) -> ErrorList {
        let mut errors = ErrorList::new();
        validate(obj, &mut errors);
        errors
    }

    fn validate_update(&self, new: &Value, old: &Value, _: &Context<'_>) -> ErrorList {
        let mut errors = ErrorList::new();
        validate_immutable(&JsonField::field(new, "spec"), &JsonField::field(old, "spec"), "parentRef", &mut errors);
        errors
    }

    // A row has one cell more than there are columns, as in Kubernetes.
    fn cells(&self, obj: &Value, now: Timestamp) -> Vec<Value> {
        TABLE.iter().chain(&[AGE]).map(|column| column.cell(obj, now)).collect()
    }
}

/// The columns of `kubectl get`.
static TABLE: &[TableColumn] =
    &[NAME, column("ParentRef", "string", field("networking.v1.IPAddressSpec", "parentRef"), |o, _| parent(o).into())];

fn parent(address: &Value) -> String {
    match json::at(address, "spec.parentRef") {
        Value::Null => "<none>".to_owned(),
        parent => {
            let parts = ["group", "resource", "namespace", "name"].map(|key| json::str(parent, key));
            let resource = if parts[0].is_empty() { parts[1].to_owned() } else { format!("{}.{}", parts[1], parts[0]) };
            if parts[2].is_empty() {
                format!("{resource}/{}", parts[3])
            } else {
                format!("{resource}/{}/{}", parts[2], parts[3])
            }
        }
    }
}

fn validate(obj: &Value, errors: &mut ErrorList) {
    let spec = JsonField::field(obj, "spec");
    let Some(parent) = spec.get_opt("parentRef") else {
        errors.push(field::required(&spec.path.child("parentRef"), ""));
        return;
    };
    if !parent.is_empty("group") {
        parent.validate_name("group", names::is_dns1123_subdomain, errors);
    }
    parent.required_name("resource", names::is_path_segment, errors);
    parent.required_name("name", names::is_path_segment, errors);
    if !parent.is_empty("namespace") {
        parent.validate_name("namespace", names::is_path_segment, errors);
    }
}
