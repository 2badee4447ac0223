//! Pod (v1).

use serde_json::{Value, json};
use trireme_machinery::field::ErrorList;
use trireme_machinery::gvk::GroupVersionKind;

use super::pod_create;
use super::{pod_spec, pod_table, pod_update, pod_warnings, qos};
use crate::check::JsonField;
use crate::definition::{Definition, UPDATE_VERBS};
use crate::hooks::{Context, Hooks};
use crate::json;
use crate::strategy::{Strategy, reset};
use crate::table::TableColumn;

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    let ephemeral = Strategy::new(|new, old, _| pod_update::validate_ephemeral_containers(new, old))
        .with_prepare(pod_update::prepare_ephemeral_containers);
    let resize =
        Strategy::new(|new, old, _| pod_update::validate_resize(new, old)).with_prepare(pod_update::prepare_resize);
    // Old kubelets corrupt owner references, and a status update must not undo a deletion.
    let status = Strategy::new(|new, old, _| pod_update::validate_status(new, old))
        .resets(&["metadata", "ownerReferences"])
        .resets(&["metadata", "deletionTimestamp"])
        .with_prepare(prepare_status)
        .with_warnings(pod_warnings::for_status);
    Definition::new("", "v1", "Pod", "pods")
        .returns_deleted_object()
        .short_names(&["po"])
        .category("all")
        .tracks_generation()
        .group_subresource("attach", "PodAttachOptions", &["create", "get"])
        .group_subresource("binding", "Binding", &["create"])
        .update_subresource("ephemeralcontainers", &UPDATE_VERBS, ephemeral)
        .subresource("eviction", GroupVersionKind::new("policy", "v1", "Eviction"), &["create"])
        .group_subresource("exec", "PodExecOptions", &["create", "get"])
        .group_subresource("log", "Pod", &["get"])
        .group_subresource("portforward", "PodPortForwardOptions", &["create", "get"])
        .group_subresource("proxy", "PodProxyOptions", &["create", "delete", "get", "patch", "update"])
        .update_subresource("resize", &UPDATE_VERBS, resize)
        .status(status)
        .hooks(Pod)
}

#[derive(Debug)]
struct Pod;

impl Hooks for Pod {
    fn table(&self) -> &'static [TableColumn] {
        pod_table::TABLE
    }

    fn default(&self, pod: &mut Value) {
        // Keep the single IP and the list in sync. If they disagree, the single field wins.
        let Some(status) = pod.get_mut("status").and_then(Value::as_object_mut) else { return };
        let first = status.get("podIPs").and_then(|l| l.get(0)).map(|ip| ip["ip"].clone());
        match status.get("podIP").filter(|ip| *ip != "").cloned() {
            Some(ip) if first.as_ref() != Some(&ip) => _ = status.insert("podIPs".to_owned(), json!([{"ip": ip}])),
            Some(_) => {}
            None => {
                if let Some(first) = first {
                    status.insert("podIP".to_owned(), first);
                }
            }
        }
    }

    fn selectable_field_names(&self) -> Vec<&str> {
        vec![
            "spec.nodeName",
            "spec.restartPolicy",
            "spec.schedulerName",
            "spec.serviceAccountName",
            "spec.hostNetwork",
            "status.phase",
            "status.podIP",
            "status.nominatedNodeName",
        ]
    }

    fn selectable_field(&self, pod: &Value, name: &str) -> String {
        match name {
            "spec.hostNetwork" => (json::at(pod, name) == &Value::Bool(true)).to_string(),
            name => json::str(pod, name).to_owned(),
        }
    }

    fn warnings_before_create(&self, pod: &Value) -> Vec<String> {
        pod_warnings::for_app_armor(pod)
    }

    fn prepare_create(&self, pod: &mut Value, ctx: &Context<'_>) {
        pod_create::prepare_for_create(pod);
        let class = qos::class(pod);
        let mut status = json!({"phase": "Pending", "qosClass": class});
        if !json::list(pod, "spec.schedulingGates").is_empty() {
            let message = "Scheduling is blocked due to non-empty scheduling gates";
            status["conditions"] = json!([{
                "type": "PodScheduled", "status": "False", "reason": "SchedulingGated", "message": message,
                "lastProbeTime": null, "lastTransitionTime": trireme_machinery::time::format(ctx.now),
            }]);
        }
        pod["status"] = status;
    }

    fn prepare_update(&self, new: &mut Value, old: &Value, _: &Context<'_>) {
        // Older clients drop unknown fields.
        if new["spec"]["resources"].is_null() {
            reset(new, old, &["spec", "resources"]);
        }
    }

    fn warnings(&self, pod: &Value, old: Option<&Value>, _: &Context<'_>) -> Vec<String> {
        // Users change Pods through their workloads, so updates get no warnings.
        if old.is_some() {
            return Vec::new();
        }
        let name_warning = pod_warnings::for_name(pod, old, "the Pod's hostname");
        name_warning.into_iter().chain(pod_warnings::for_pod(&JsonField::root(pod))).collect()
    }

    fn validate(&self, pod: &Value, _: &Context<'_>) -> ErrorList {
        pod_spec::validate_new_pod(pod)
    }

    fn validate_update(&self, new: &Value, old: &Value, _: &Context<'_>) -> ErrorList {
        pod_update::validate_update(new, old)
    }

    fn graceful_delete(&self, pod: &Value, requested: Option<i64>) -> Option<i64> {
        let period =
            requested.or_else(|| json::at(pod, "spec.terminationGracePeriodSeconds").as_i64()).unwrap_or_default();
        let is_terminal = matches!(json::str(pod, "status.phase"), "Failed" | "Succeeded");
        if json::str(pod, "spec.nodeName").is_empty() || is_terminal {
            return Some(0);
        }
        Some(if period < 0 { 1 } else { period })
    }
}

/// Preserves the status fields that older kubelets omit.
fn prepare_status(new: &mut Value, old: &Value, _: &Context<'_>) {
    preserve_observed_generations(new, old);
    for key in
        ["qosClass", "resourceClaimStatuses", "extendedResourceClaimStatus", "nodeAllocatableResourceClaimStatuses"]
    {
        let (old_value, new_value) = (old["status"].get(key), new["status"].get(key));
        if new_value.is_none_or(|v| v == "")
            && let Some(value) = old_value
        {
            new["status"][key] = value.clone();
        }
    }
}

/// Preserves the observed generations if the new status omits them.
fn preserve_observed_generations(new: &mut Value, old: &Value) {
    let preserve = |new: &mut Value, old: Option<&Value>| {
        if json::int(new, "observedGeneration") == 0
            && let (Some(map), Some(old)) = (new.as_object_mut(), old)
            && let Some(generation) = old.get("observedGeneration")
        {
            map.insert("observedGeneration".to_owned(), generation.clone());
        }
    };
    preserve(&mut new["status"], old.get("status"));
    let mut old_conditions: Vec<&Value> = json::list(old, "status.conditions").iter().collect();
    for condition in new["status"].get_mut("conditions").and_then(Value::as_array_mut).into_iter().flatten() {
        if let Some(at) = old_conditions.iter().position(|old| old["type"] == condition["type"]) {
            preserve(condition, Some(old_conditions.remove(at)));
        }
    }
}
