//! Drops the fields of features that are disabled by default in Kubernetes 1.37, as upstream does before storing an
//! object.

use serde_json::{Map, Value};
use trireme_machinery::schema::{Schema, TypeId};

use crate::field_paths::{self, FieldLocation, Fields, Step};

const STOP_SIGNAL: &str = "stopSignal";

/// The disabled fields, by type.
const FIELDS: &[Fields] = &[
    ("batch.v1.JobSpec", &["scheduling"]),
    ("coordination.v1.LeaseSpec", &["preferredHolder", "strategy"]),
    ("core.v1.ClusterTrustBundleProjection", &["user"]),
    ("core.v1.ConfigMapVolumeSource", &["defaultUser"]),
    ("core.v1.DownwardAPIVolumeFile", &["user"]),
    ("core.v1.DownwardAPIVolumeSource", &["defaultUser"]),
    ("core.v1.EmptyDirVolumeSource", &["mode"]),
    ("core.v1.GRPCAction", &["mode"]),
    ("core.v1.HTTPGetAction", &["protocol"]),
    ("core.v1.KeyToPath", &["user"]),
    ("core.v1.Lifecycle", &[STOP_SIGNAL]),
    ("core.v1.NodeSpec", &["configSource", "podPreemptionPolicy"]),
    ("core.v1.PersistentVolumeClaimStatus", &["healthStatus"]),
    ("core.v1.PodCertificateProjection", &["user"]),
    ("core.v1.PodSpec", &["evictionResponders", "schedulingGroup"]),
    ("core.v1.PodStatus", &["nodeAllocatableResourceClaimStatuses", "volumeHealth"]),
    ("core.v1.ProjectedVolumeSource", &["defaultUser"]),
    ("core.v1.SecretVolumeSource", &["defaultUser"]),
    ("core.v1.ServiceAccountTokenProjection", &["user"]),
    ("core.v1.VolumeMount", &["bindMountOptions"]),
    ("core.v1.VolumeMountStatus", &["volumeStatus"]),
    ("resource.v1.Device", &["nodeAllocatableResources"]),
    ("resource.v1.DeviceAttribute", &["bools", "ints", "strings", "versions"]),
    ("resource.v1.DeviceCounterConsumption", &["compatibilityGroups"]),
    ("resource.v1.DeviceRequestAllocationResult", &["skipNodeOperations"]),
    ("resource.v1.DeviceSubRequest", &["derivedAttributes"]),
    ("resource.v1.ExactDeviceRequest", &["derivedAttributes"]),
    ("resource.v1.ResourceSliceSpec", &["partitionTypeAttribute", "skipNodeOperations"]),
    ("storage.v1.CSINodeStatus", &["storageHealth"]),
];

/// The paths of the disabled fields from the root of a kind.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Disabled {
    paths: Vec<FieldLocation>,
}

impl Disabled {
    /// Finds the disabled fields below a type.
    pub(crate) fn find(schema: &Schema, ty: TypeId) -> Self {
        Self { paths: field_paths::find(schema, ty, FIELDS) }
    }

    /// Drops the disabled fields from an object.
    pub(crate) fn drop_from(&self, obj: &mut Value) {
        self.paths.iter().for_each(|path| drop_path(obj, path));
    }
}

fn drop_path(value: &mut Value, path: &[Step]) {
    match (path, value) {
        ([Step::Field(name)], Value::Object(map)) => _ = map.remove(&**name),
        ([Step::Field(name), rest @ ..], Value::Object(map)) => {
            let Some(value) = map.get_mut(&**name) else { return };
            let has_signal = value.get(STOP_SIGNAL).is_some();
            drop_path(value, rest);
            // Also drop a lifecycle that contained only a stop signal.
            if has_signal && value.as_object().is_some_and(Map::is_empty) {
                map.remove(&**name);
            }
        }
        ([Step::Each, rest @ ..], Value::Array(list)) => list.iter_mut().for_each(|v| drop_path(v, rest)),
        ([Step::Each, rest @ ..], Value::Object(map)) => map.values_mut().for_each(|v| drop_path(v, rest)),
        _ => {}
    }
}
