//! Finds references to API objects in a mirror Pod, as upstream's `HasAPIObjectReference` does.
//!
//! A mirror Pod may have none, because a node creates it and may read whatever its Pods refer to. Unknown volume types
//! are rejected.

use serde_json::Value;
use trireme_machinery::go::quote;

use crate::pod::{self, items, text};

/// Volume types that reference no API object other than Secrets.
const SELF_CONTAINED_VOLUME_TYPES: [&str; 22] = [
    "awsElasticBlockStore",
    "azureDisk",
    "cephfs",
    "cinder",
    "downwardAPI",
    "emptyDir",
    "fc",
    "flexVolume",
    "flocker",
    "gcePersistentDisk",
    "gitRepo",
    "hostPath",
    "image",
    "iscsi",
    "nfs",
    "photonPersistentDisk",
    "portworxVolume",
    "quobyte",
    "rbd",
    "scaleIO",
    "storageos",
    "vsphereVolume",
];
/// Volume types and projected sources, with the resource that each references.
const REFERENCING_SOURCES: [(&str, &str); 7] = [
    ("csi", "csidrivers (via CSI volumes)"),
    ("glusterfs", "endpoints (via glusterFS volumes)"),
    ("persistentVolumeClaim", "persistentvolumeclaims"),
    ("ephemeral", "persistentvolumeclaims (via ephemeral volumes)"),
    ("serviceAccountToken", "serviceaccounts (via projected volumes)"),
    ("clusterTrustBundle", "clustertrustbundles"),
    ("podCertificate", "podcertificates"),
];

/// The first resource that a Pod's spec references, or an error if that cannot be determined.
pub(super) fn first_referenced_resource(spec: &Value) -> Result<Option<&'static str>, String> {
    let direct = [
        (!text(spec, "serviceAccountName").is_empty(), "serviceaccounts"),
        (pod::secret_names(spec).next().is_some(), "secrets"),
        (pod::config_map_names(spec).next().is_some(), "configmaps"),
        (items(&spec["resourceClaims"]).next().is_some(), "resourceclaims"),
    ];
    if let Some((_, resource)) = direct.into_iter().find(|(is_used, _)| *is_used) {
        return Ok(Some(resource));
    }
    for volume in items(&spec["volumes"]) {
        for source in pod::volume_sources(volume) {
            if let Some((_, resource)) = REFERENCING_SOURCES.into_iter().find(|(field, _)| source[field].is_object()) {
                return Ok(Some(resource));
            }
            if !source["projected"].is_object()
                && !SELF_CONTAINED_VOLUME_TYPES.iter().any(|field| source[field].is_object())
            {
                let description =
                    if source == volume { "volume type for volume " } else { "source for projected volume" };
                return Err(format!("unknown {description} {}", quote(text(volume, "name"))));
            }
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn mirror_pods_may_not_reference_api_objects() {
        let projected = |source: Value| json!({"name": "v", "projected": {"sources": [{"downwardAPI": {}}, source]}});
        for (volume, expected) in [
            (json!({"hostPath": {"path": "/"}}), Ok(None)),
            (json!({"csi": {"driver": "d"}}), Ok(Some("csidrivers (via CSI volumes)"))),
            (json!({"glusterfs": {"endpoints": "e"}}), Ok(Some("endpoints (via glusterFS volumes)"))),
            (json!({"name": "v"}), Err("unknown volume type for volume  \"v\"")),
            (projected(json!({"downwardAPI": {}})), Ok(None)),
            (projected(json!({"configMap": {"name": "x"}})), Ok(Some("configmaps"))),
            (projected(json!({"podCertificate": {}})), Ok(Some("podcertificates"))),
            (projected(json!({})), Err("unknown source for projected volume \"v\"")),
        ] {
            assert_eq!(first_referenced_resource(&json!({"volumes": [volume]})), expected.map_err(str::to_owned));
        }
        assert_eq!(first_referenced_resource(&json!({"serviceAccountName": "x"})), Ok(Some("serviceaccounts")));
    }
}
