//! Warnings about PersistentVolumes and their claims.

use serde_json::Value;
use trireme_machinery::meta;

use super::claim_update::CLASS_ANNOTATION;
use super::pod_warnings;
use crate::check::JsonField;

/// A source, its upstream name, the version that deprecated it, and the version that made it non-functional.
const REMOVED_SOURCES: [(&str, &str, &str, &str); 6] = [
    ("cephfs", "cephfs", "1.28", "1.31"),
    ("photonPersistentDisk", "photonPersistentDisk", "1.11", "1.16"),
    ("scaleIO", "scaleIO", "1.16", "1.22"),
    ("storageos", "storageOS", "1.22", "1.25"),
    ("glusterfs", "glusterfs", "1.25", "1.26"),
    ("rbd", "rbd", "1.28", "1.31"),
];

/// Follows upstream's `GetWarningsForPersistentVolume`.
pub(super) fn for_volume(volume: &Value) -> Vec<String> {
    let spec = JsonField::field(volume, "spec");
    let mut warnings = Vec::from_iter(deprecated_annotation(volume, CLASS_ANNOTATION, "1.8", "storageClassName"));
    warnings.extend(deprecated_annotation(volume, "volume.beta.kubernetes.io/mount-options", "1.31", "mountOptions"));
    if spec.str("persistentVolumeReclaimPolicy") == "Recycle" {
        let message = "The Recycle reclaim policy is deprecated. Instead, the recommended approach is to use dynamic provisioning.";
        warnings.push(format!("spec.persistentVolumeReclaimPolicy: {message}"));
    }
    for term in spec.get("nodeAffinity").get("required").list("nodeSelectorTerms") {
        pod_warnings::warn_selector_term(&term, false, &mut warnings);
    }
    for (_, name, deprecated, removed) in REMOVED_SOURCES.iter().filter(|(source, ..)| spec.has(source)) {
        warnings.push(format!("spec.{name}: deprecated in v{deprecated}, non-functional in v{removed}+"));
    }
    warnings
}

/// Follows upstream's `GetWarningsForPersistentVolumeClaim`.
pub(super) fn for_claim(claim: &Value) -> Vec<String> {
    let class = deprecated_annotation(claim, CLASS_ANNOTATION, "1.8", "storageClassName");
    class.into_iter().chain(for_claim_spec(&JsonField::field(claim, "spec"))).collect()
}

/// Warnings for the spec of a claim or claim template.
pub(crate) fn for_claim_spec(spec: &JsonField<'_>) -> Vec<String> {
    let warning = |key: &str| {
        let amounts = spec.get("resources").get(key);
        let size = amounts.get("storage").quantity().filter(|size| !size.is_whole())?;
        Some(format!("{}[storage]: fractional byte value \"{size}\" is invalid, must be an integer", amounts.path))
    };
    ["requests", "limits"].into_iter().filter_map(warning).collect()
}

/// A warning for an annotation that a field has replaced.
fn deprecated_annotation(object: &Value, key: &str, since: &str, field: &str) -> Option<String> {
    meta::annotation(object, key)?;
    Some(format!("metadata.annotations[{key}]: deprecated since v{since}; use {field:?} attribute instead"))
}
