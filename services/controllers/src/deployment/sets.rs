//! A Deployment's ReplicaSets: the new one, their revisions and their annotations.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet, ReplicaSetSpec};
use k8s_openapi::api::core::v1::PodTemplateSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::Value;
use trireme_machinery::infallible;

use super::quantities;
use crate::common::{hash, owner};

pub(super) const HASH_LABEL: &str = "pod-template-hash";
pub(super) const REVISION: &str = "deployment.kubernetes.io/revision";
const HISTORY: &str = "deployment.kubernetes.io/revision-history";
pub(super) const DESIRED_REPLICAS: &str = "deployment.kubernetes.io/desired-replicas";
pub(super) const MAX_REPLICAS: &str = "deployment.kubernetes.io/max-replicas";
/// The Deployment's annotations that are not copied to its sets.
const NOT_COPIED: [&str; 6] = [
    "kubectl.kubernetes.io/last-applied-configuration",
    REVISION,
    HISTORY,
    DESIRED_REPLICAS,
    MAX_REPLICAS,
    "deprecated.deployment.rollback.to",
];
const MAX_HISTORY_LENGTH: usize = 2000;
const MAX_NAME_LENGTH: usize = 253;

/// A set's desired replicas.
pub(super) fn size(set: &ReplicaSet) -> i32 {
    set.spec.replicas.unwrap_or(1)
}

pub(super) fn creation_time(set: &ReplicaSet) -> Timestamp {
    set.metadata.creation_timestamp.as_ref().map_or(Timestamp::MAX, |t| t.0)
}

/// The order by age, oldest first.
pub(super) fn by_age(a: &ReplicaSet, b: &ReplicaSet) -> std::cmp::Ordering {
    creation_time(a).cmp(&creation_time(b)).then_with(|| a.metadata.name.cmp(&b.metadata.name))
}

/// A template normalized for comparison: without the hash and empty fields.
fn comparable(template: &PodTemplateSpec) -> Value {
    let mut template = template.clone();
    remove_hash(&mut template);
    hash::without_empty(infallible::to_value(&template))
}

fn remove_hash(template: &mut PodTemplateSpec) {
    if let Some(labels) = template.metadata.as_mut().and_then(|m| m.labels.as_mut()) {
        labels.remove(HASH_LABEL);
    }
}

/// Whether the set has the Deployment's current template.
pub(super) fn has_same_template(set: &ReplicaSet, deployment: &Deployment) -> bool {
    let mut template = set.spec.template.clone().unwrap_or_default();
    remove_hash(&mut template);
    // Most are identical, which is much quicker to check.
    template == deployment.spec.template || comparable(&template) == comparable(&deployment.spec.template)
}

/// Like [`has_same_template`], but equal amounts may have different notations, as in upstream's `EqualIgnoreHash`.
pub(super) fn has_equivalent_template(set: &ReplicaSet, deployment: &Deployment) -> bool {
    let mut template = set.spec.template.clone().unwrap_or_default();
    let mut current = deployment.spec.template.clone();
    quantities::align(&mut template, &mut current);
    comparable(&template) == comparable(&current)
}

fn annotation<'a>(meta: &'a ObjectMeta, name: &str) -> Option<&'a str> {
    meta.annotations.as_ref()?.get(name).map(String::as_str)
}

/// The set's revision: 0 if it has none, and `None` if it is not a number.
pub(super) fn revision(set: &ReplicaSet) -> Option<i64> {
    match annotation(&set.metadata, REVISION) {
        None => Some(0),
        Some(text) => text.parse().ok(),
    }
}

/// A count from one of the set's annotations.
pub(super) fn annotated_count(set: &ReplicaSet, name: &str) -> Option<i32> {
    annotation(&set.metadata, name)?.parse().ok().filter(|n| *n >= 0)
}

/// Records the Deployment's replicas in annotations, for the next proportional scaling.
pub(super) fn record_size(set: &mut ReplicaSet, desired: i32, max_replicas: i32) {
    let annotations = set.metadata.annotations.get_or_insert_default();
    annotations.insert(DESIRED_REPLICAS.to_owned(), desired.to_string());
    annotations.insert(MAX_REPLICAS.to_owned(), max_replicas.to_string());
}

/// Copies the Deployment's annotations to the new set and sets its revision. The previous revision is added to the
/// history annotation.
pub(super) fn sync_annotations(set: &mut ReplicaSet, deployment: &Deployment, new_revision: i64) {
    let annotations = set.metadata.annotations.get_or_insert_default();
    for (name, value) in deployment.metadata.annotations.iter().flatten() {
        if !NOT_COPIED.contains(&name.as_str()) {
            annotations.insert(name.clone(), value.clone());
        }
    }
    let old = annotations.get(REVISION).cloned();
    let old_number = match old.as_deref() {
        None | Some("") => 0,
        Some(text) => match text.parse::<i64>() {
            Ok(number) => number,
            // Another client wrote it, so leave it alone.
            Err(_) => return,
        },
    };
    if old_number >= new_revision {
        return;
    }
    annotations.insert(REVISION.to_owned(), new_revision.to_string());
    if let Some(old) = old {
        record_revision(annotations, &old);
    }
}

fn record_revision(annotations: &mut BTreeMap<String, String>, old: &str) {
    let history = annotations.get(HISTORY).cloned().unwrap_or_default();
    let mut revisions: Vec<&str> = history.split(',').filter(|r| !r.is_empty()).collect();
    revisions.push(old);
    let length = |revisions: &[&str]| revisions.iter().map(|r| r.len() + 1).sum::<usize>().saturating_sub(1);
    while revisions.len() > 1 && length(&revisions) > MAX_HISTORY_LENGTH {
        revisions.remove(0);
    }
    annotations.insert(HISTORY.to_owned(), revisions.join(","));
}

/// Builds the ReplicaSet of the Deployment's current template, with zero replicas.
pub(super) fn build(deployment: &Deployment, new_revision: i64) -> ReplicaSet {
    let spec = &deployment.spec;
    let collisions = deployment.status.as_ref().and_then(|s| s.collision_count);
    let hash = hash::template_hash(&comparable(&spec.template), collisions);
    let mut template = spec.template.clone();
    let labels = template.metadata.get_or_insert_default().labels.get_or_insert_default();
    labels.insert(HASH_LABEL.to_owned(), hash.clone());
    let labels = labels.clone();
    let mut selector = spec.selector.clone();
    selector.match_labels.get_or_insert_default().insert(HASH_LABEL.to_owned(), hash.clone());
    let name = deployment.metadata.name.clone().unwrap_or_default();
    let max_length = MAX_NAME_LENGTH - 1 - hash.len();
    let mut set = ReplicaSet {
        metadata: ObjectMeta {
            name: Some(format!("{}-{hash}", &name[..name.len().min(max_length)])),
            namespace: deployment.metadata.namespace.clone(),
            labels: Some(labels),
            owner_references: Some(vec![owner::reference_to(deployment)]),
            ..ObjectMeta::default()
        },
        spec: ReplicaSetSpec {
            replicas: Some(0),
            min_ready_seconds: spec.min_ready_seconds,
            selector,
            template: Some(template),
        },
        status: None,
    };
    sync_annotations(&mut set, deployment, new_revision);
    set
}
