//! The objects that a Pod or a volume refers to.

use serde_json::Value;
use trireme_machinery::tree::items;

use crate::pod::{config_map_names, is_mirror, secret_names};

/// Kinds of objects that pods refer to by name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reference {
    Secret,
    ConfigMap,
    Claim,
    ResourceClaim,
    ServiceAccount,
}

/// Whether the pod references the object of this kind and name in its namespace. A mirror pod references nothing,
/// because a node creates it and must not gain access that way.
pub(super) fn pod_references(pod: &Value, reference: Reference, name: &str) -> bool {
    if is_mirror(pod) {
        return false;
    }
    let spec = &pod["spec"];
    match reference {
        Reference::ServiceAccount => spec["serviceAccountName"] == name,
        Reference::Secret => secret_names(spec).any(|referenced| referenced == name),
        Reference::ConfigMap => config_map_names(spec).any(|referenced| referenced == name),
        Reference::Claim => items(&spec["volumes"]).any(|volume| {
            volume["persistentVolumeClaim"]["claimName"] == name
                || (volume["ephemeral"].is_object()
                    && is_ephemeral_claim(name, &pod["metadata"]["name"], &volume["name"]))
        }),
        Reference::ResourceClaim => {
            let statuses = items(&pod["status"]["resourceClaimStatuses"]);
            items(&spec["resourceClaims"]).chain(statuses).any(|claim| claim["resourceClaimName"] == name)
                || pod["status"]["extendedResourceClaimStatus"]["resourceClaimName"] == name
        }
    }
}

/// The claim of an ephemeral volume is called `<pod>-<volume>`.
fn is_ephemeral_claim(name: &str, pod: &Value, volume: &Value) -> bool {
    let (Some(pod), Some(volume)) = (pod.as_str(), volume.as_str()) else { return false };
    name.strip_prefix(pod).and_then(|rest| rest.strip_prefix('-')) == Some(volume)
}

/// Whether a volume refers to this secret, and the kubelet (not only a controller) needs it.
pub(super) fn volume_references_secret(volume: &Value, namespace: &str, name: &str) -> bool {
    let spec = &volume["spec"];
    let claim_namespace = &spec["claimRef"]["namespace"];
    let is_secret = |reference: &Value| {
        let secret_namespace =
            if reference["namespace"].is_string() { &reference["namespace"] } else { claim_namespace };
        reference["name"] == name && secret_namespace == namespace
    };
    let csi = &spec["csi"];
    is_secret(&csi["nodePublishSecretRef"])
        || is_secret(&csi["nodeStageSecretRef"])
        || is_secret(&csi["nodeExpandSecretRef"])
        || spec
            .as_object()
            .into_iter()
            .flatten()
            .any(|(source, value)| source != "claimRef" && is_secret(&value["secretRef"]))
        || (spec["azureFile"]["secretName"] == name
            && spec["azureFile"]["secretNamespace"].as_str().unwrap_or(claim_namespace.as_str().unwrap_or_default())
                == namespace)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use trireme_machinery::meta::MIRROR;

    #[test]
    fn finds_pod_references() {
        let pod = json!({
            "metadata": {"name": "web"},
            "spec": {
                "serviceAccountName": "default",
                "imagePullSecrets": [{"name": "pull"}],
                "containers": [{
                    "env": [{"name": "A", "valueFrom": {"secretKeyRef": {"name": "env", "key": "k"}}}],
                    "envFrom": [{"configMapRef": {"name": "all"}}],
                }],
                "volumes": [
                    {"name": "t", "projected": {"sources": [{"configMap": {"name": "kube-root-ca.crt"}}]}},
                    {"name": "d", "ephemeral": {"volumeClaimTemplate": {}}},
                    {"name": "c", "cephfs": {"secretRef": {"name": "ceph"}}},
                ],
            },
        });
        for secret in ["pull", "env", "ceph"] {
            assert!(pod_references(&pod, Reference::Secret, secret), "{secret}");
        }
        for map in ["all", "kube-root-ca.crt"] {
            assert!(pod_references(&pod, Reference::ConfigMap, map), "{map}");
        }
        assert!(pod_references(&pod, Reference::Claim, "web-d"));
        assert!(pod_references(&pod, Reference::ServiceAccount, "default"));
        assert!(!pod_references(&pod, Reference::Secret, "other"));
        let mut mirror = pod.clone();
        mirror["metadata"]["annotations"] = json!({MIRROR: "x"});
        assert!(!pod_references(&mirror, Reference::Secret, "pull"), "a mirror pod grants its node no access");
    }
}
