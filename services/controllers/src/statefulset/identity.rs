//! The stable identity of each ordinal: its Pod's name, hostname and labels, and its claims.

use std::ops::Range;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{self, PersistentVolumeClaim, PersistentVolumeClaimVolumeSource, PodTemplateSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use trireme_client::Object;

use crate::common::{history, pod_control};

/// The ordinals that should have a Pod.
pub(super) fn ordinals(set: &StatefulSet) -> Range<i32> {
    let start = set.spec.ordinals.as_ref().and_then(|ordinals| ordinals.start).unwrap_or(0);
    start..start.saturating_add(set.spec.replicas.unwrap_or(1))
}

pub(super) fn pod_name(set: &StatefulSet, ordinal: i32) -> String {
    format!("{}-{ordinal}", set.metadata.name.as_deref().unwrap_or_default())
}

/// The ordinal of a Pod name, if the name is one of this set's.
pub(super) fn ordinal_of(set: &StatefulSet, name: &str) -> Option<i32> {
    name.rsplit_once('-')?.1.parse().ok().filter(|ordinal| pod_name(set, *ordinal) == name)
}

/// Whether a claim name is one of this set's.
pub(super) fn is_claim_of(set: &StatefulSet, claim: &str) -> bool {
    let mut pod_names =
        templates(set).filter_map(|template| claim.strip_prefix(&template.key().name)?.strip_prefix('-'));
    pod_names.any(|name| ordinal_of(set, name).is_some())
}

pub(super) fn labels(set: &StatefulSet, ordinal: i32) -> [(String, String); 2] {
    [
        ("statefulset.kubernetes.io/pod-name".to_owned(), pod_name(set, ordinal)),
        ("apps.kubernetes.io/pod-index".to_owned(), ordinal.to_string()),
    ]
}

fn templates(set: &StatefulSet) -> impl Iterator<Item = &PersistentVolumeClaim> {
    set.spec.volume_claim_templates.iter().flatten()
}

fn claim_name(set: &StatefulSet, template: &PersistentVolumeClaim, ordinal: i32) -> String {
    format!("{}-{}", template.key().name, pod_name(set, ordinal))
}

pub(super) fn claims(set: &StatefulSet, ordinal: i32) -> Vec<PersistentVolumeClaim> {
    let claim = |template: &PersistentVolumeClaim| {
        let mut metadata = ObjectMeta {
            name: Some(claim_name(set, template, ordinal)),
            namespace: set.metadata.namespace.clone(),
            ..template.metadata.clone()
        };
        metadata.labels.get_or_insert_default().extend(set.spec.selector.match_labels.clone().unwrap_or_default());
        PersistentVolumeClaim { metadata, spec: template.spec.clone(), status: None }
    };
    templates(set).map(claim).collect()
}

pub(super) fn pod(set: &StatefulSet, ordinal: i32, template: &PodTemplateSpec, revision: &str) -> v1::Pod {
    let mut pod = pod_control::from_template(template, set);
    pod.metadata.name = Some(pod_name(set, ordinal));
    let pod_labels = pod.metadata.labels.get_or_insert_default();
    pod_labels.extend(labels(set, ordinal));
    pod_labels.insert(history::HASH_LABEL.to_owned(), revision.to_owned());

    let spec = pod.spec.get_or_insert_default();
    spec.hostname.clone_from(&pod.metadata.name);
    spec.subdomain.clone_from(&set.spec.service_name);
    let claim_volumes = templates(set).map(|template| v1::Volume {
        name: template.key().name,
        persistent_volume_claim: Some(PersistentVolumeClaimVolumeSource {
            claim_name: claim_name(set, template, ordinal),
            read_only: None,
        }),
        ..v1::Volume::default()
    });
    let others = spec
        .volumes
        .take()
        .into_iter()
        .flatten()
        .filter(|volume| templates(set).all(|template| template.key().name != volume.name));
    spec.volumes = Some(claim_volumes.chain(others).collect());
    pod
}
