//! The quota usage of PersistentVolumeClaims, in total and per class.

use serde_json::Value;
use trireme_machinery::meta;
use trireme_machinery::quantity::Quantity;
use trireme_machinery::resources::Resources;

use super::scopes::Scope;
use super::{amount, count_quantity};
use crate::json;

const CLAIMS: &str = "persistentvolumeclaims";
const STORAGE: &str = "requests.storage";
/// The separator between a storage class and the limited resource.
const CLASS_INFIX: &str = ".storageclass.storage.k8s.io/";

/// Whether a limit applies to storage.
pub(super) fn applies_to(limit: &str) -> bool {
    limit == STORAGE || limit.rsplit_once(CLASS_INFIX).is_some_and(|(_, resource)| matches!(resource, CLAIMS | STORAGE))
}

/// A claim's usage, apart from the object count.
pub(super) fn usage(claim: &Value) -> Resources {
    let annotated = meta::annotation(claim, "volume.beta.kubernetes.io/storage-class");
    let class = annotated.unwrap_or_else(|| json::str(claim, "spec.storageClassName"));
    let class_limit = |resource: &str| (!class.is_empty()).then(|| format!("{class}{CLASS_INFIX}{resource}"));
    let mut usage: Resources = class_limit(CLAIMS).map(|limit| (limit, count_quantity(1))).into_iter().collect();
    if let Some(storage) = storage(claim) {
        usage.extend(class_limit(STORAGE).map(|limit| (limit, storage.clone())));
        usage.insert(STORAGE.to_owned(), storage);
    }
    usage
}

/// The larger of the claim's requested and allocated storage. Quotas count whole bytes.
fn storage(claim: &Value) -> Option<Quantity> {
    let requested = amount(json::at(claim, "spec.resources.requests"), "storage")?;
    let allocated = amount(json::at(claim, "status.allocatedResources"), "storage");
    let larger = allocated.filter(|allocated| *allocated > requested).unwrap_or(requested);
    Some(if larger.is_whole() { larger } else { Quantity::from_value(larger.value(), larger.format()) })
}

/// Whether the claim matches the scope by its desired, current or pending volume attributes class.
pub(super) fn matches_scope(scope: &Scope<'_>, claim: &Value) -> bool {
    let classes = [
        "spec.volumeAttributesClassName",
        "status.currentVolumeAttributesClassName",
        "status.modifyVolumeStatus.targetVolumeAttributesClassName",
    ];
    let names: Vec<&str> = classes.iter().map(|path| json::str(claim, path)).filter(|name| !name.is_empty()).collect();
    scope.name == "VolumeAttributesClass" && scope.selects(&names)
}
