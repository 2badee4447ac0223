//! Node (v1).

use crate::check::{JsonField, POSITIVE, go_json_object};
use crate::core::node_status;
use crate::ip;
use std::collections::BTreeSet;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::go;
use trireme_machinery::names;
use trireme_machinery::path::Path;

use serde_json::{Map, Value, json};
use trireme_machinery::meta;

use crate::definition::Definition;
use crate::hooks::{Context, Hooks};
use crate::strategy::Strategy;
use crate::table::{AGE, NAME, TableColumn, column, field, literal, wide};
use crate::{cells, json};

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("", "v1", "Node", "nodes")
        .cluster_scoped()
        .short_names(&["no"])
        .storage_prefix("minions")
        .group_subresource("proxy", "NodeProxyOptions", &["create", "delete", "get", "patch", "update"])
        .status(Strategy::with_validation(node_status::validate_update).with_prepare(node_status::prepare))
        .allow_status_on_create()
        .hooks(NodeHooks)
}

#[derive(Debug)]
struct NodeHooks;

impl Hooks for NodeHooks {
    fn default(&self, node: &mut Value) {
        // Keep the single CIDR and the list in sync. If they disagree, the single field wins.
        let Some(spec) = node["spec"].as_object_mut() else { return };
        let first = |spec: &Map<String, Value>| spec.get("podCIDRs").and_then(|l| l.get(0)).cloned();
        match spec.get("podCIDR").filter(|cidr| *cidr != "").cloned() {
            Some(cidr) if first(spec).as_ref() != Some(&cidr) => _ = spec.insert("podCIDRs".to_owned(), json!([cidr])),
            Some(_) => {}
            None => {
                if let Some(cidr) = first(spec) {
                    spec.insert("podCIDR".to_owned(), cidr);
                }
            }
        }
    }

    fn table(&self) -> &'static [TableColumn] {
        TABLE
    }

    fn selectable_field_names(&self) -> Vec<&str> {
        vec!["spec.unschedulable"]
    }

    fn selectable_field(&self, node: &Value, name: &str) -> String {
        (json::at(node, name) == &Value::Bool(true)).to_string()
    }

    fn warnings(&self, node: &Value, old: Option<&Value>, _: &Context<'_>) -> Vec<String> {
        let _ = old;
        let spec = JsonField::field(node, "spec");
        let mut warnings = Vec::new();
        if spec.has("configSource") {
            warnings.push("spec.configSource: the feature is removed".to_owned());
        }
        if !spec.is_empty("externalID") {
            warnings.push("spec.externalID: this field is deprecated, and is unused by Kubernetes".to_owned());
        }
        warnings.extend(spec.list("podCIDRs").iter().flat_map(ip::cidr_warnings));
        warnings
    }

    fn validate(&self, node: &Value, _: &Context<'_>) -> ErrorList {
        let mut errors = ErrorList::new();
        validate(node, &mut errors);
        errors
    }

    fn validate_update(&self, new: &Value, old: &Value, ctx: &Context<'_>) -> ErrorList {
        let mut errors = self.validate(new, ctx);
        let (spec, old_spec) = (JsonField::field(new, "spec"), JsonField::field(old, "spec"));
        let changed = |key: &str| !old_spec.is_empty(key) && old_spec.get(key).value != spec.get(key).value;
        if changed("podCIDRs") {
            errors.push(field::forbidden(
                &spec.path.child("podCIDRs"),
                "node updates may not change podCIDR except from \"\" to valid",
            ));
        }
        if changed("providerID") {
            let change = if spec.is_empty("providerID") { "cleared" } else { "modified" };
            errors.push(field::invalid(
                &spec.path.child("providerID"),
                &(),
                format!("field cannot be {change} once set"),
            ));
        }
        if spec.str("externalID") != old_spec.str("externalID") {
            errors.push(field::forbidden(&spec.path.child("externalID"), "may not be updated"));
        }
        errors
    }
}

/// The columns of `kubectl get`.
static TABLE: &[TableColumn] = &[
    NAME,
    column("Status", "string", literal("The status of the node"), |o, _| status(o).into()),
    column("Roles", "string", literal("The roles of the node"), |o, _| roles(o).into()),
    AGE,
    column("Version", "string", field("core.v1.NodeSystemInfo", "kubeletVersion"), |o, _| {
        cells::text(o, "status.nodeInfo.kubeletVersion")
    }),
    wide("Internal-IP", "string", field("core.v1.NodeStatus", "addresses"), |o, _| address(o, "InternalIP").into()),
    wide("External-IP", "string", field("core.v1.NodeStatus", "addresses"), |o, _| address(o, "ExternalIP").into()),
    wide("OS-Image", "string", field("core.v1.NodeSystemInfo", "osImage"), |o, _| {
        cells::text_or(o, "status.nodeInfo.osImage", "<unknown>")
    }),
    wide("Kernel-Version", "string", field("core.v1.NodeSystemInfo", "kernelVersion"), |o, _| kernel(o).into()),
    wide("Container-Runtime", "string", field("core.v1.NodeSystemInfo", "containerRuntimeVersion"), |o, _| {
        cells::text_or(o, "status.nodeInfo.containerRuntimeVersion", "<unknown>")
    }),
];

const ROLE_PREFIX: &str = "node-role.kubernetes.io/";
const ROLE_LABEL: &str = "kubernetes.io/role";

fn status(node: &Value) -> String {
    let ready = json::list(node, "status.conditions").iter().rfind(|c| c["type"] == "Ready");
    let ready = match ready.map(|c| c["status"] == "True") {
        Some(true) => "Ready",
        Some(false) => "NotReady",
        None => "Unknown",
    };
    let cordoned = json::at(node, "spec.unschedulable") == &Value::Bool(true);
    format!("{ready}{}", if cordoned { ",SchedulingDisabled" } else { "" })
}

fn roles(node: &Value) -> String {
    let mut roles = BTreeSet::new();
    for (key, value) in meta::labels(node).into_iter().flatten() {
        let value = value.as_str().unwrap_or_default();
        match key.strip_prefix(ROLE_PREFIX) {
            Some(role) if !role.is_empty() => roles.insert(role),
            None if key == ROLE_LABEL && !value.is_empty() => roles.insert(value),
            _ => false,
        };
    }
    if roles.is_empty() { "<none>".to_owned() } else { roles.into_iter().collect::<Vec<_>>().join(",") }
}

fn address(node: &Value, ty: &str) -> String {
    let found = json::list(node, "status.addresses").iter().find(|a| a["type"] == ty);
    found.map_or("<none>", |a| json::str(a, "address")).to_owned()
}

fn kernel(node: &Value) -> String {
    let info = |key: &str| json::str(node, &format!("status.nodeInfo.{key}"));
    let version = if info("kernelVersion").is_empty() { "<unknown>" } else { info("kernelVersion") };
    match info("architecture") {
        "" => version.to_owned(),
        architecture => format!("{version} ({architecture})"),
    }
}

fn validate(node: &Value, errors: &mut ErrorList) {
    let spec = JsonField::field(node, "spec");
    validate_taints(&spec, errors);
    node_status::validate(node, errors);
    if let Some(swap) = json::at(node, "status.nodeInfo.swap.capacity").as_i64().filter(|swap| *swap <= 0) {
        errors.push(field::invalid(&Path::new("metadata").child("nodeSwapStatus").child("capacity"), &swap, POSITIVE));
    }
    let ranges = spec.list("podCIDRs");
    for range in &ranges {
        errors.extend(ip::validate_cidr(&range.path, range.text()));
    }
    if ranges.len() > 1 {
        let families: Vec<bool> = ranges.iter().map(|r| r.text().contains(':')).collect();
        if ranges.len() > 2 || families[0] == families[1] {
            let detail = "may specify no more than one CIDR for each IP family";
            errors.push(field::invalid(&spec.path.child("podCIDRs"), spec.get("podCIDRs").value, detail));
        }
    }
}

/// Validates a node's taints.
fn validate_taints(spec: &JsonField<'_>, errors: &mut ErrorList) {
    let mut seen = Vec::new();
    // Kubernetes reports taint errors under the metadata path.
    let taints = JsonField { value: spec.get("taints").value, path: Path::new("metadata").child("taints") };
    for taint in taints.items() {
        taint.validate_name("key", names::is_qualified_name, errors);
        let messages = names::is_label_value(taint.str("value"));
        if !messages.is_empty() {
            errors.push(field::invalid(&taint.path.child("value"), taint.str("value"), messages.join(";")));
        }
        taint.required_one_of("effect", &["NoSchedule", "PreferNoSchedule", "NoExecute"], errors);
        let identity = (taint.str("key"), taint.str("effect"));
        if seen.contains(&identity) {
            let json = |key: &str| go::json(&taint.str(key).into());
            let formatted = go_json_object([
                ("Key", json("key")),
                ("Value", json("value")),
                ("Effect", json("effect")),
                ("TimeAdded", go::json(taint.get("timeAdded").value)),
            ]);
            let mut error = field::duplicate(&taint.path, taint.value).with_formatted_value(formatted);
            error.detail = "taints must be unique by key and effect pair".to_owned();
            errors.push(error);
        }
        seen.push(identity);
    }
}
