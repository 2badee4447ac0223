//! Converts a manifest to a static Pod of this node, with the API server's own decoding, defaulting and validation.
//!
//! A Pod that the API server would reject can have no mirror Pod, and would run unseen by kubectl.

use crate::error::{Error, Result};
use crate::model::view;
use k8s_openapi::api::core::v1::{Pod, Toleration};
use k8s_openapi::jiff::Timestamp;
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use std::path::Path;
use trireme_kinds::{Context, Registry};
use trireme_machinery::codec;
use trireme_machinery::schema::decode::Strictness;

/// Fields of a Pod's spec, at any depth, that refer to API objects, and the resource they refer to.
const REFERENCES: [(&str, &str); 15] = [
    ("serviceAccountName", "serviceaccounts"),
    ("serviceAccountToken", "serviceaccounts"),
    ("imagePullSecrets", "secrets"),
    ("secret", "secrets"),
    ("secretRef", "secrets"),
    ("secretKeyRef", "secrets"),
    ("configMap", "configmaps"),
    ("configMapRef", "configmaps"),
    ("configMapKeyRef", "configmaps"),
    ("resourceClaims", "resourceclaims"),
    ("persistentVolumeClaim", "persistentvolumeclaims"),
    ("ephemeral", "persistentvolumeclaims"),
    ("csi", "csidrivers"),
    ("clusterTrustBundle", "clustertrustbundles"),
    ("podCertificate", "podcertificates"),
];

/// Decodes YAML or JSON. The UID depends on the decoded Pod, so a change of comments or formatting restarts nothing.
pub(super) fn decode(text: &[u8], file: &Path, node: &str) -> Result<Pod> {
    let invalid = |reason: &dyn std::fmt::Display| Error::Pod(format!("invalid pod: {reason}"));
    let manifest = codec::yaml::parse(text).map_err(|error| invalid(&error))?.value;
    let (api_version, kind) = codec::version_kind(&manifest).map_err(|error| invalid(&error))?;
    if (api_version, kind) != ("v1", "Pod") {
        return Err(invalid(&format!("expected a v1 Pod, found apiVersion {api_version:?} and kind {kind:?}")));
    }
    let pods =
        Registry::builtin().by_kind("", "v1", "Pod").ok_or_else(|| invalid(&"the kind Pod is not registered"))?;
    let (mut value, _) =
        pods.decode(manifest, Strictness::Ignore).map_err(|error| invalid(&pods.cannot_be_handled(&error).message))?;
    let name = value["metadata"]["name"].as_str().filter(|name| !name.is_empty());
    let name = format!("{}-{}", name.ok_or_else(|| invalid(&"name is needed for the pod"))?, node.to_lowercase());
    let uid = uid(&value, file, node);
    value["metadata"]["name"] = name.into();
    value["spec"]["nodeName"] = node.into();
    for (field, default) in [("uid", uid), ("namespace", "default".to_owned())] {
        if value["metadata"][field].as_str().is_none_or(str::is_empty) {
            value["metadata"][field] = default.into();
        }
    }
    pods.default(&mut value);
    let errors = pods.validate_create(&value, &Context::internal(Timestamp::now()));
    if !errors.is_empty() {
        return Err(invalid(&errors.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")));
    }
    if let Some(resource) = referenced_resource(&value["spec"]) {
        return Err(Error::Pod(format!("static pods may not reference {resource}")));
    }
    trireme_client::decode("Pod", value.to_string().as_bytes()).map(mark_static).map_err(|error| invalid(&error))
}

fn uid(pod: &Value, file: &Path, node: &str) -> String {
    let mut hash = Sha256::new();
    for part in [node.as_bytes(), file.as_os_str().as_encoded_bytes(), pod.to_string().as_bytes()] {
        hash.update(part);
        hash.update([0]);
    }
    hash.finalize().iter().take(16).map(|byte| format!("{byte:02x}")).collect()
}

/// The first API resource that a spec refers to. A node is authorized to read only what its bound Pods refer to.
fn referenced_resource(value: &Value) -> Option<&'static str> {
    // These maps have keys that users choose.
    const FREE_FORM: [&str; 5] = ["nodeSelector", "matchLabels", "limits", "requests", "options"];
    match value {
        Value::Array(items) => items.iter().find_map(referenced_resource),
        Value::Object(fields) => {
            let mut fields = fields.iter().filter(|(name, _)| !FREE_FORM.contains(&name.as_str()));
            fields.find_map(|(name, value)| {
                let direct = REFERENCES.iter().find(|(field, _)| field == name).map(|(_, resource)| *resource);
                direct.or_else(|| referenced_resource(value))
            })
        }
        _ => None,
    }
}

fn mark_static(mut pod: Pod) -> Pod {
    let uid = view::uid(&pod).to_owned();
    let annotations = pod.metadata.annotations.get_or_insert_default();
    annotations.insert(view::CONFIG_HASH.into(), uid);
    annotations.insert(view::CONFIG_SOURCE.into(), "file".into());
    // A static Pod is never evicted for a taint.
    let toleration =
        Toleration { operator: Some("Exists".into()), effect: Some("NoExecute".into()), ..Default::default() };
    pod.spec.get_or_insert_default().tolerations.get_or_insert_default().push(toleration);
    pod.status = None;
    pod
}

#[cfg(test)]
mod tests {
    use super::*;

    const WEB: &str =
        "apiVersion: v1\nkind: Pod\nmetadata:\n  name: web\nspec:\n  containers:\n  - name: c\n    image: i:1\n";

    fn read(text: &str) -> Result<Pod> {
        decode(text.as_bytes(), Path::new("/manifests/web.yaml"), "node1")
    }

    #[test]
    fn the_api_servers_defaults_apply() {
        let pod = read(&format!("{WEB}    resources: {{limits: {{cpu: 1}}}}\n")).unwrap();
        let (spec, container) = (view::spec(&pod), &view::spec(&pod).containers[0]);
        assert_eq!((spec.termination_grace_period_seconds, spec.restart_policy.as_deref()), (Some(30), Some("Always")));
        assert_eq!(container.image_pull_policy.as_deref(), Some("IfNotPresent"));
        assert_eq!(container.resources.as_ref().unwrap().requests.as_ref().unwrap()["cpu"].0, "1");
    }

    #[test]
    fn uid_ignores_formatting_and_comments() {
        let uid = |text: &str| read(text).unwrap().metadata.uid;
        for suffix in ["# a comment\n", "---\n", "kind: Pod\n"] {
            assert_eq!(uid(&format!("{WEB}{suffix}")), uid(WEB), "{suffix}");
        }
        assert_ne!(uid(&WEB.replace("i:1", "i:2")), uid(WEB));
    }

    #[test]
    fn yaml_is_read_as_the_api_server_reads_it() {
        let text = WEB.replace("spec:", "  annotations:\n    note:\nspec:");
        let pod = read(&format!("{text}  volumes: [{{name: v, downwardAPI: {{defaultMode: 0440}}}}]\n")).unwrap();
        let volume = &view::spec(&pod).volumes.as_ref().unwrap()[0];
        assert_eq!(volume.downward_api.as_ref().unwrap().default_mode, Some(0o440));
        assert_eq!(view::annotation(&pod, "note"), Some(""));
    }

    #[test]
    fn invalid_pods_and_references_to_api_objects_are_rejected() {
        for (text, expected) in [
            (WEB.replace("web", "My_Web"), "metadata.name: Invalid value"),
            (WEB.replace("Pod", "Deployment"), "expected a v1 Pod"),
            (format!("{WEB}  restartPolicy: always\n"), "spec.restartPolicy: Unsupported value"),
            (format!("{WEB}    envFrom: [{{configMapRef: {{name: m}}}}]\n"), "may not reference configmaps"),
            (format!("{WEB}  serviceAccountName: robot\n"), "may not reference serviceaccounts"),
        ] {
            let error = read(&text).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
        read(&format!("{WEB}  nodeSelector: {{secret: x}}\n")).unwrap();
    }
}
