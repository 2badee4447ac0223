//! Iterates over a Pod's containers and their references to Secrets and ConfigMaps.

use serde_json::Value;
use trireme_machinery::meta;
pub(crate) use trireme_machinery::tree::items;

/// Whether the Pod mirrors a static Pod.
#[must_use]
pub(crate) fn is_mirror(pod: &Value) -> bool {
    meta::annotation(pod, meta::MIRROR).is_some()
}

/// The path to the Pod or Pod template in an object, that is, to the parent of its `metadata` and `spec`.
#[must_use]
pub(crate) fn pod_path(group: &str, plural: &str) -> Option<&'static [&'static str]> {
    match (group, plural) {
        ("", "pods") => Some(&[]),
        ("", "podtemplates") => Some(&["template"]),
        ("", "replicationcontrollers")
        | ("apps", "replicasets" | "deployments" | "statefulsets" | "daemonsets")
        | ("batch", "jobs") => Some(&["spec", "template"]),
        ("batch", "cronjobs") => Some(&["spec", "jobTemplate", "spec", "template"]),
        _ => None,
    }
}

/// The lists of containers in a Pod's spec.
pub(crate) const CONTAINER_FIELDS: [&str; 3] = ["initContainers", "containers", "ephemeralContainers"];

/// All containers of a Pod's spec, each with the list it is in.
pub(crate) fn containers(spec: &Value) -> impl Iterator<Item = (&'static str, &Value)> {
    CONTAINER_FIELDS.into_iter().flat_map(move |list| items(&spec[list]).map(move |container| (list, container)))
}

/// The value of a string field, or an empty string.
#[must_use]
pub(crate) fn text<'a>(value: &'a Value, field: &str) -> &'a str {
    value[field].as_str().unwrap_or_default()
}

/// The names of the Secrets that a Pod's spec refers to.
pub(crate) fn secret_names(spec: &Value) -> impl Iterator<Item = &str> {
    let from_env = env_sources(spec).flat_map(|source| [&source["secretKeyRef"]["name"], &source["secretRef"]["name"]]);
    let from_volumes = items(&spec["volumes"]).flat_map(|volume| {
        let direct = [
            &volume["secret"]["secretName"],
            &volume["azureFile"]["secretName"],
            &volume["csi"]["nodePublishSecretRef"]["name"],
        ];
        let from_drivers = volume.as_object().into_iter().flatten().map(|(_, source)| &source["secretRef"]["name"]);
        direct.into_iter().chain(from_drivers).chain(volume_sources(volume).map(|source| &source["secret"]["name"]))
    });
    let pull_secrets = items(&spec["imagePullSecrets"]).map(|secret| &secret["name"]);
    pull_secrets.chain(from_env).chain(from_volumes).filter_map(Value::as_str)
}

/// The names of the ConfigMaps that a Pod's spec refers to.
pub(crate) fn config_map_names(spec: &Value) -> impl Iterator<Item = &str> {
    let from_env = env_sources(spec).flat_map(|source| [&source["configMapKeyRef"], &source["configMapRef"]]);
    let from_volumes = items(&spec["volumes"]).flat_map(volume_sources).map(|source| &source["configMap"]);
    from_env.chain(from_volumes).filter_map(|reference| reference["name"].as_str())
}

/// A volume and its projected sources.
pub(crate) fn volume_sources(volume: &Value) -> impl Iterator<Item = &Value> {
    std::iter::once(volume).chain(items(&volume["projected"]["sources"]))
}

/// The sources of the containers' environments: each variable's `valueFrom`, and the `envFrom` entries.
fn env_sources(spec: &Value) -> impl Iterator<Item = &Value> {
    containers(spec).flat_map(|(_, container)| {
        items(&container["env"]).map(|variable| &variable["valueFrom"]).chain(items(&container["envFrom"]))
    })
}
