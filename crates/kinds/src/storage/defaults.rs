//! Defaults of storage.

use serde_json::json;
use trireme_machinery::schema::DefaultFn;

use crate::defaults::{Object, ensure_object, set_if_absent, set_if_empty};

/// The defaulting functions, by type name.
pub(crate) const DEFAULTS: &[(&str, DefaultFn)] =
    &[("storage.v1.StorageClass", storage_class), ("storage.v1.CSIDriver", csi_driver)];

fn storage_class(class: &mut Object) {
    set_if_absent(class, "reclaimPolicy", "Delete");
    set_if_absent(class, "volumeBindingMode", "Immediate");
}

fn csi_driver(driver: &mut Object) {
    let Some(spec) = ensure_object(driver, "spec") else { return };
    set_if_absent(spec, "attachRequired", true);
    set_if_absent(spec, "podInfoOnMount", false);
    set_if_absent(spec, "storageCapacity", false);
    set_if_absent(spec, "fsGroupPolicy", "ReadWriteOnceWithFSType");
    set_if_empty(spec, "volumeLifecycleModes", json!(["Persistent"]));
    set_if_absent(spec, "requiresRepublish", false);
    set_if_absent(spec, "seLinuxMount", false);
    set_if_absent(spec, "preventPodSchedulingIfMissing", false);
}
