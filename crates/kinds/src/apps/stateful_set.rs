//! StatefulSet (v1 of apps).

use std::collections::BTreeSet;

use crate::check::{JsonField, NOT_NEGATIVE, validate_immutable};
use crate::core::storage_warnings;
use crate::core::{pod_spec, pod_warnings};
use crate::definition::Definition;
use crate::hooks::{Context, Hooks};
use crate::rules::NameRule;
use crate::strategy::Strategy;
use crate::table::{AGE, NAME, TableColumn, column, containers, images, literal};
use crate::workload;
use crate::{cells, json};
use serde_json::{Value, json};
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::names;

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("apps", "v1", "StatefulSet", "statefulsets")
        .short_names(&["sts"])
        .category("all")
        .name_rule(NameRule::Label)
        .tracks_generation()
        .scale()
        .status(Strategy::with_validation(validate_status))
        .hooks(StatefulSet)
}

#[derive(Debug)]
struct StatefulSet;

impl Hooks for StatefulSet {
    fn table(&self) -> &'static [TableColumn] {
        TABLE
    }

    fn warnings(&self, set: &Value, old: Option<&Value>, _: &Context<'_>) -> Vec<String> {
        let mut warnings = pod_warnings::for_workload(set, old, &["spec", "template"]);
        for claim in JsonField::field(set, "spec").list("volumeClaimTemplates") {
            // These are the paths that upstream reports.
            let path = if old.is_some() { claim.path.child("Spec") } else { claim.path };
            warnings.extend(storage_warnings::for_claim_spec(&JsonField { value: &claim.value["spec"], path }));
        }
        if json::int(set, "spec.revisionHistoryLimit") < 0 {
            let detail = "a negative value retains all historical revisions; a value >= 0 is recommended";
            warnings.push(format!("spec.revisionHistoryLimit: {detail}"));
        }
        warnings
    }

    fn validate(&self, obj: &Value, _: &Context<'_>) -> ErrorList {
        let mut errors = ErrorList::new();
        validate(obj, &mut errors);
        // These are immutable, so they are validated only once.
        let spec = JsonField::field(obj, "spec");
        for claim in spec.list("volumeClaimTemplates") {
            pod_spec::validate_claim_spec(&claim.get("spec"), &mut errors);
        }
        if !spec.is_empty("serviceName") {
            spec.validate_name("serviceName", names::is_dns1123_label, &mut errors);
        }
        errors
    }

    fn validate_update(&self, new: &Value, old: &Value, _: &Context<'_>) -> ErrorList {
        let mut errors = ErrorList::new();
        validate(new, &mut errors);
        let (new, old) = (JsonField::field(new, "spec"), JsonField::field(old, "spec"));
        validate_immutable(&new, &old, "selector", &mut errors);
        validate_immutable(&new, &old, "volumeClaimTemplates", &mut errors);
        validate_immutable(&new, &old, "serviceName", &mut errors);
        validate_immutable(&new, &old, "podManagementPolicy", &mut errors);
        errors
    }
}

/// The columns of `kubectl get`.
static TABLE: &[TableColumn] = &[
    NAME,
    column("Ready", "string", literal("Number of the pod with ready state"), |o, _| {
        format!("{}/{}", json::int(o, "status.readyReplicas"), json::int(o, "spec.replicas")).into()
    }),
    AGE,
    containers(|o, _| cells::container_names(o, "spec.template.spec.containers")),
    images(|o, _| cells::images(o, "spec.template.spec.containers")),
];

fn validate(set: &Value, errors: &mut ErrorList) {
    let spec = JsonField::field(set, "spec");
    if spec.required("podManagementPolicy", errors)
        && !matches!(spec.str("podManagementPolicy"), "OrderedReady" | "Parallel")
    {
        spec.invalid("podManagementPolicy", "must be 'OrderedReady' or 'Parallel'", errors);
    }
    validate_strategy(&spec, errors);
    if let Some(policy) = spec.get_opt("persistentVolumeClaimRetentionPolicy") {
        for key in ["whenDeleted", "whenScaled"] {
            policy.one_of_even_if_empty(key, &["Retain", "Delete"], errors);
        }
    }

    spec.validate_nonnegative("replicas", errors);
    spec.validate_nonnegative("minReadySeconds", errors);
    if let Some(start) = spec.get("ordinals").opt_int("start").filter(|s| *s < 0) {
        errors.push(field::invalid(&spec.path.child("ordinals.start"), &start, NOT_NEGATIVE));
    }

    workload::validate_selector(&spec, "statefulset", errors);
    workload::validate_template_labels(&spec, false, Some(""), errors);
    validate_template(&spec, errors);
    workload::validate_restart_policy_always(&spec.get("template"), "StatefulSet", errors);
}

/// Validates the template together with what the set adds to each Pod: a hostname and the volumes of its claims.
fn validate_template(spec: &JsonField<'_>, errors: &mut ErrorList) {
    let template = spec.get("template");
    let mut value = template.value.clone();
    if let Some(pod) = value.get_mut("spec").and_then(Value::as_object_mut) {
        pod.remove("subdomain");
        pod.remove("hostname");
        let claims: BTreeSet<&str> =
            spec.list("volumeClaimTemplates").iter().map(|claim| claim.get("metadata").str("name")).collect();
        if !claims.is_empty() {
            let mut volumes: Vec<Value> =
                claims.iter().map(|name| json!({"name": name, "persistentVolumeClaim": {"claimName": name}})).collect();
            let declared = pod.get("volumes").and_then(Value::as_array).cloned().unwrap_or_default();
            volumes.extend(declared.into_iter().filter(|v| !claims.contains(json::str(v, "name"))));
            pod.insert("volumes".to_owned(), volumes.into());
        }
    }
    errors.extend(pod_spec::validate_template(&JsonField { value: &value, path: template.path }));
}

fn validate_strategy(spec: &JsonField<'_>, errors: &mut ErrorList) {
    let strategy = spec.get("updateStrategy");
    let rolling = strategy.get_opt("rollingUpdate");
    match strategy.str("type") {
        "" => errors.push(field::required(&strategy.path, "")),
        "OnDelete" => {
            if let Some(rolling) = rolling {
                let detail = "only allowed for updateStrategy 'RollingUpdate'";
                errors.push(field::invalid(&rolling.path, rolling.value, detail));
            }
        }
        "RollingUpdate" => {
            let Some(rolling) = rolling else { return };
            rolling.validate_nonnegative("partition", errors);
            if let Some(unavailable) = rolling.get_opt("maxUnavailable") {
                workload::validate_int_or_percent(&unavailable, errors);
                if workload::int_or_percent_value(&unavailable) == 0 {
                    rolling.invalid("maxUnavailable", "cannot be 0", errors);
                }
                workload::validate_at_most_100_percent(&unavailable, errors);
            }
        }
        _ => spec.invalid("updateStrategy", "must be 'RollingUpdate' or 'OnDelete'", errors),
    }
}

fn validate_status(new: &Value, old: &Value, errors: &mut ErrorList) {
    let counts = ["readyReplicas", "currentReplicas", "updatedReplicas", "availableReplicas"];
    workload::validate_status_counts(new, &counts, "status.readyReplicas", errors);
    workload::validate_collision_count(new, old, errors);
}
