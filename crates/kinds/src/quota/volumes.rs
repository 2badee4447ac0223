//! The quota usage of PersistentVolumeClaims, in total and per class.

use serde_json::Value;
use trireme_machinery::meta;
use trireme_machinery::quantity::Quantity;
use trireme_machinery::resources::Resources;

use super::scopes::Scope;
use super::{amount, number};
use crate::cells;

const CLAIMS: &str = "persistentvolumeclaims";
const STORAGE: &str = "requests.storage";
/// The separator between a storage class and the limited resource.
const OF_CLASS: &str = ".storageclass.storage.k8s.io/";

/// Whether a limit applies to storage.
pub(super) fn applies_to(limit: &str) -> bool {
    limit == STORAGE || limit.rsplit_once(OF_CLASS).is_some_and(|(_, what)| matches!(what, CLAIMS | STORAGE))
}

/// A claim's usage, apart from the object count.
pub(super) fn cost(claim: &Value) -> Resources {
    let annotated = meta::annotation(claim, "volume.beta.kubernetes.io/storage-class");
    let class = annotated.unwrap_or_else(|| cells::str(claim, "spec.storageClassName"));
    let of_class = |what: &str| Some(format!("{class}{OF_CLASS}{what}")).filter(|_| !class.is_empty());
    let mut cost: Resources = of_class(CLAIMS).map(|limit| (limit, number(1))).into_iter().collect();
    if let Some(storage) = storage(claim) {
        cost.extend(of_class(STORAGE).map(|limit| (limit, storage.clone())));
        cost.insert(STORAGE.to_owned(), storage);
    }
    cost
}

/// The larger of the claim's requested and allocated storage. Quotas count whole bytes.
fn storage(claim: &Value) -> Option<Quantity> {
    let requested = amount(cells::at(claim, "spec.resources.requests"), "storage")?;
    let given = amount(cells::at(claim, "status.allocatedResources"), "storage");
    let counts = given.filter(|given| *given > requested).unwrap_or(requested);
    Some(if counts.is_whole() { counts } else { Quantity::from_value(counts.value(), counts.format()) })
}

/// Whether the claim matches the scope by its desired, current or pending volume attributes class.
pub(super) fn is_within(scope: &Scope<'_>, claim: &Value) -> bool {
    let classes = [
        "spec.volumeAttributesClassName",
        "status.currentVolumeAttributesClassName",
        "status.modifyVolumeStatus.targetVolumeAttributesClassName",
    ];
    let names: Vec<&str> = classes.iter().map(|at| cells::str(claim, at)).filter(|name| !name.is_empty()).collect();
    scope.name == "VolumeAttributesClass" && scope.selects(&names)
}
