//! Names the facts that a fork lacks, and that could change what it has predicted. No I/O.

use std::collections::BTreeSet;

use serde_json::Value;
use trireme_kinds::Registry;
use trireme_machinery::{meta, tree};

use super::{
    effects::name,
    references::{pod_spec, uses_secrets},
    snapshot::{Changes, Snapshot},
};
use crate::dev::forking::gaps::Gaps;

/// The resources that decide what becomes of a new or changed object of a kind, and the question that they answer.
const DEPENDENCIES: [(&str, &str, &str); 7] = [
    ("Pod", "nodes", "whether the new Pods fit, and where; the Nodes here are stand-ins"),
    ("Pod", "resourcequotas", "whether a quota allows the new Pods"),
    ("Pod", "limitranges", "whether a LimitRange changes or rejects the new Pods"),
    ("Pod", "namespaces", "whether Pod Security allows the new Pods"),
    ("PersistentVolumeClaim", "storageclasses.storage.k8s.io", "whether the claims get their storage"),
    ("PersistentVolumeClaim", "persistentvolumes", "which volumes the claims are bound to"),
    ("Service", "servicecidrs.networking.k8s.io", "which addresses the Services may have"),
];
const ADMISSION: [&str; 4] = [
    "mutatingwebhookconfigurations.admissionregistration.k8s.io",
    "validatingwebhookconfigurations.admissionregistration.k8s.io",
    "mutatingadmissionpolicies.admissionregistration.k8s.io",
    "validatingadmissionpolicies.admissionregistration.k8s.io",
];

pub(super) fn describe(changes: &Changes<'_>, after: &Snapshot, gaps: &Gaps) -> Vec<String> {
    let has = |kind: &str| {
        // Pods are replaced, and only their status is updated.
        let updated = changes.updated.iter().filter(|_| kind != "Pod");
        changes.created.iter().chain(updated).any(|object| meta::kind(object) == kind)
    };
    let dependencies = DEPENDENCIES.iter().filter(|(kind, resource, _)| has(kind) && gaps.lacks(resource));
    let mut lines = Vec::from_iter(dependencies.map(|(_, resource, question)| format!("{resource}: {question}")));
    let specs = || changes.created.iter().chain(&changes.updated).map(|object| pod_spec(object));
    let named = [
        ("secrets", specs().any(uses_secrets)),
        ("priorityclasses.scheduling.k8s.io", specs().any(|spec| spec["priorityClassName"].is_string())),
        ("runtimeclasses.node.k8s.io", specs().any(|spec| spec["runtimeClassName"].is_string())),
    ];
    let named = named.into_iter().filter(|(resource, is_named)| *is_named && gaps.lacks(resource));
    lines.extend(named.map(|(resource, _)| format!("{resource}: whether those that the Pods name exist")));
    if has("Pod") && gaps.lacks_some("pods") && !gaps.lacks("nodes") {
        lines.push("pods: how much room those of other namespaces leave".to_owned());
    }
    if ADMISSION.iter().any(|resource| gaps.lacks(resource)) {
        lines.push("webhooks and admission policies: whether one changes or rejects these writes".to_owned());
    }
    lines.extend(webhooks(changes, after).into_iter().map(|it| format!("the webhook {it}, which is not called here")));
    let autoscalers = changes.autoscalers(after);
    lines.extend(autoscalers.map(|it| format!("the metrics of the HorizontalPodAutoscaler {}", name(it))));
    let operated = BTreeSet::from_iter(changes.all().filter_map(custom_kind));
    lines.extend(operated.into_iter().map(|kind| format!("what the operator of the kind {kind} does")));
    lines
}

/// The webhooks with a rule for a resource that has changed.
fn webhooks<'a>(changes: &Changes<'_>, after: &'a Snapshot) -> BTreeSet<&'a str> {
    let kinds = BTreeSet::from_iter(changes.all().map(|object| (meta::api_version(object), meta::kind(object))));
    let resources = Vec::from_iter(kinds.iter().filter_map(|(version, kind)| after.resources.by_kind(version, kind)));
    let covers = |list: &Value, wanted: &str| {
        tree::items(list).filter_map(Value::as_str).any(|entry| [wanted, "*", "*/*"].contains(&entry))
    };
    let matches = |rule: &Value| {
        resources.iter().any(|it| covers(&rule["apiGroups"], &it.group) && covers(&rule["resources"], &it.plural))
    };
    let configurations =
        after.of_kind("MutatingWebhookConfiguration").chain(after.of_kind("ValidatingWebhookConfiguration"));
    let all = configurations.flat_map(|configuration| tree::items(&configuration["webhooks"]));
    all.filter(|webhook| tree::items(&webhook["rules"]).any(matches)).filter_map(|it| it["name"].as_str()).collect()
}

/// The kind of a custom resource, or of the custom resource that controls an object.
fn custom_kind(object: &Value) -> Option<&str> {
    let is_custom = |api_version: &str| {
        let group = api_version.split_once('/').map_or("", |(group, _)| group);
        Registry::builtin().iter().all(|builtin| builtin.group != group)
    };
    let owner = meta::controller(object).map(|owner| (owner.api_version, owner.kind));
    let mut candidates = [(meta::api_version(object), meta::kind(object))].into_iter().chain(owner);
    candidates.find(|(api_version, _)| is_custom(api_version)).map(|(_, kind)| kind)
}
