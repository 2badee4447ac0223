//! Defaults of the core types that many kinds share: the parts of a Pod, volumes and probes.

use std::sync::LazyLock;

use regex::Regex;
use serde_json::{Value, json};
use trireme_machinery::infallible;
use trireme_machinery::quantity::Quantity;
use trireme_machinery::schema::DefaultFn;

use crate::defaults::{Object, ensure_object, fill_from, items_mut, object_mut, set_if_absent, set_if_empty, text};

/// The defaulting functions, by type name.
pub(crate) const DEFAULTS: &[(&str, DefaultFn)] = &[
    ("core.v1.Pod", pod),
    ("core.v1.PodSpec", pod_spec),
    ("core.v1.PodStatus", pod_status),
    ("core.v1.Container", container),
    ("core.v1.EphemeralContainer", container),
    ("core.v1.Volume", volume),
    ("core.v1.Probe", probe),
    ("core.v1.HTTPGetAction", http_get),
    ("core.v1.GRPCAction", |o| set_if_absent(o, "service", "")),
    ("core.v1.AzureDiskVolumeSource", |o| set_if_absent(o, "readOnly", false)),
    ("core.v1.FileKeySelector", |o| set_if_absent(o, "optional", false)),
    ("core.v1.SecretVolumeSource", file_mode),
    ("core.v1.ConfigMapVolumeSource", file_mode),
    ("core.v1.DownwardAPIVolumeSource", file_mode),
    ("core.v1.ProjectedVolumeSource", file_mode),
    ("core.v1.ServiceAccountTokenProjection", |o| set_if_absent(o, "expirationSeconds", 3600)),
    ("core.v1.ObjectFieldSelector", |o| set_if_empty(o, "apiVersion", "v1")),
    ("core.v1.HostPathVolumeSource", |o| set_if_absent(o, "type", "")),
    ("core.v1.PersistentVolumeClaimSpec", |o| set_if_absent(o, "volumeMode", "Filesystem")),
    ("core.v1.PersistentVolumeClaimStatus", |_| {}),
    ("core.v1.NodeStatus", node_status),
    ("core.v1.NamespaceStatus", |o| set_if_empty(o, "phase", "Active")),
    ("core.v1.Namespace", namespace),
    ("core.v1.Service", super::service::defaults),
    ("core.v1.Secret", |o| set_if_empty(o, "type", "Opaque")),
    ("core.v1.EndpointPort", |o| set_if_empty(o, "protocol", "TCP")),
    ("core.v1.PersistentVolume", persistent_volume),
    ("core.v1.PersistentVolumeClaim", persistent_volume_claim),
    ("core.v1.ReplicationController", replication_controller),
    ("core.v1.LimitRangeItem", limit_range_item),
    ("core.v1.PodLogOptions", |o| set_if_absent(o, "stream", "All")),
    ("v1.ResourceList", resource_list),
];

fn pod(pod: &mut Object) {
    let Some(spec) = ensure_object(pod, "spec") else { return };
    if spec.get("terminationGracePeriodSeconds").and_then(Value::as_i64).is_some_and(|s| s < 0) {
        spec.insert("terminationGracePeriodSeconds".to_owned(), 1.into());
    }
    set_if_absent(spec, "enableServiceLinks", true);
    let host_network = spec.get("hostNetwork") == Some(&Value::Bool(true));
    for list in ["containers", "initContainers"] {
        for container in items_mut(spec, list) {
            default_requests_from_limits(container);
            if host_network {
                for port in items_mut(container, "ports") {
                    if let Some(number) = port.get("containerPort").cloned() {
                        set_if_empty(port, "hostPort", number);
                    }
                }
            }
        }
    }
}

fn default_requests_from_limits(container: &mut Object) {
    let Some(resources) = object_mut(container, "resources") else { return };
    let Some(limits) = resources.get("limits").and_then(Value::as_object).cloned() else { return };
    if let Some(requests) = ensure_object(resources, "requests") {
        fill_from(requests, &limits);
    }
}

fn pod_spec(spec: &mut Object) {
    // Keep the deprecated field and its replacement in sync.
    let account = match text(spec, "serviceAccountName") {
        "" => text(spec, "serviceAccount"),
        name => name,
    };
    let account = account.to_owned();
    if !account.is_empty() {
        spec.insert("serviceAccountName".to_owned(), account.clone().into());
        spec.insert("serviceAccount".to_owned(), account.into());
    }
    set_if_empty(spec, "dnsPolicy", "ClusterFirst");
    set_if_empty(spec, "restartPolicy", "Always");
    set_if_absent(spec, "securityContext", Object::new());
    set_if_absent(spec, "terminationGracePeriodSeconds", 30);
    set_if_empty(spec, "schedulerName", "default-scheduler");
}

fn pod_status(status: &mut Object) {
    let ip = text(status, "podIP").to_owned();
    let first = status.get("podIPs").and_then(|ips| ips[0]["ip"].as_str()).unwrap_or_default().to_owned();
    match (ip.is_empty(), first.is_empty()) {
        (false, _) if ip != first => {
            status.insert("podIPs".to_owned(), json!([{"ip": ip}]));
        }
        (true, false) => {
            status.insert("podIP".to_owned(), first.into());
        }
        _ => {}
    }
}

fn container(container: &mut Object) {
    let policy = pull_policy(text(container, "image"));
    set_if_empty(container, "imagePullPolicy", policy);
    set_if_empty(container, "terminationMessagePath", "/dev/termination-log");
    set_if_empty(container, "terminationMessagePolicy", "File");
}

/// An image without a tag or with `latest` is always pulled.
fn pull_policy(image: &str) -> &'static str {
    // Most images have another tag or a digest, and then it does not matter whether they are well-formed.
    let is_pinned = image.rsplit('/').next().is_some_and(|last| last.contains(':') && !last.contains(":latest"));
    if !is_pinned && image_tag(image).as_deref() == Some("latest") { "Always" } else { "IfNotPresent" }
}

/// The tag of an image reference: `latest` if it has neither tag nor digest, and `None` if it is invalid.
fn image_tag(image: &str) -> Option<String> {
    static REFERENCE: LazyLock<Regex> = LazyLock::new(|| {
        let domain = r"(?:[a-zA-Z0-9]|[a-zA-Z0-9][a-zA-Z0-9-]*[a-zA-Z0-9])";
        let host = format!(r"(?:{domain}(?:\.{domain})*|\[(?:[a-fA-F0-9:]+)\])(?::[0-9]+)?");
        let part = r"[a-z0-9]+(?:(?:\.|_|__|-+)[a-z0-9]+)*";
        let name = format!("(?:{host}/)?{part}(?:/{part})*");
        let digest = r"[A-Za-z][A-Za-z0-9]*(?:[-_+.][A-Za-z][A-Za-z0-9]*)*:[0-9a-fA-F]{32,}";
        infallible::regex(&format!(r"^{name}(?::(\w[\w.-]{{0,127}}))?(@{digest})?$"))
    });
    let found = REFERENCE.captures(image)?;
    // 64 hexadecimal digits alone are an image ID, not a name.
    if image.len() == 64 && image.bytes().all(|b| b.is_ascii_hexdigit()) {
        return None;
    }
    match (found.get(1), found.get(2)) {
        (Some(tag), _) => Some(tag.as_str().to_owned()),
        (None, Some(_)) => Some(String::new()),
        (None, None) => Some("latest".to_owned()),
    }
}

fn volume(volume: &mut Object) {
    if !volume.iter().any(|(key, source)| key != "name" && !source.is_null()) {
        volume.insert("emptyDir".to_owned(), Object::new().into());
    }
    if let Some(image) = object_mut(volume, "image") {
        let policy = pull_policy(text(image, "reference"));
        set_if_empty(image, "pullPolicy", policy);
    }
}

fn probe(probe: &mut Object) {
    set_if_empty(probe, "timeoutSeconds", 1);
    set_if_empty(probe, "periodSeconds", 10);
    set_if_empty(probe, "successThreshold", 1);
    set_if_empty(probe, "failureThreshold", 3);
}

fn http_get(action: &mut Object) {
    set_if_empty(action, "path", "/");
    set_if_empty(action, "scheme", "HTTP");
}

fn file_mode(source: &mut Object) {
    set_if_absent(source, "defaultMode", 0o644);
}

fn namespace(namespace: &mut Object) {
    let Some(metadata) = object_mut(namespace, "metadata") else { return };
    let name = text(metadata, "name").to_owned();
    if !name.is_empty()
        && let Some(labels) = ensure_object(metadata, "labels")
    {
        labels.insert("kubernetes.io/metadata.name".to_owned(), name.into());
    }
    ensure_object(namespace, "status");
}

fn node_status(status: &mut Object) {
    if let Some(capacity) = status.get("capacity").cloned() {
        set_if_absent(status, "allocatable", capacity);
    }
}

fn persistent_volume(volume: &mut Object) {
    if let Some(status) = ensure_object(volume, "status") {
        set_if_empty(status, "phase", "Pending");
    }
    if let Some(spec) = ensure_object(volume, "spec") {
        set_if_empty(spec, "persistentVolumeReclaimPolicy", "Retain");
        set_if_absent(spec, "volumeMode", "Filesystem");
    }
}

fn persistent_volume_claim(claim: &mut Object) {
    if let Some(status) = ensure_object(claim, "status") {
        set_if_empty(status, "phase", "Pending");
    }
}

fn replication_controller(controller: &mut Object) {
    let labels = controller.get("spec").and_then(|s| s["template"]["metadata"]["labels"].as_object()).cloned();
    let Some(labels) = labels.filter(|l| !l.is_empty()) else { return };
    if let Some(spec) = object_mut(controller, "spec") {
        set_if_empty(spec, "selector", labels.clone());
    }
    if let Some(metadata) = object_mut(controller, "metadata") {
        set_if_empty(metadata, "labels", labels);
    }
}

fn limit_range_item(item: &mut Object) {
    if text(item, "type") != "Container" {
        return;
    }
    let map = |item: &Object, key: &str| item.get(key).and_then(Value::as_object).cloned().unwrap_or_default();
    let mut limits = map(item, "default");
    fill_from(&mut limits, &map(item, "max"));
    let mut requests = map(item, "defaultRequest");
    fill_from(&mut requests, &limits);
    fill_from(&mut requests, &map(item, "min"));
    for (key, value) in [("default", limits), ("defaultRequest", requests)] {
        if !value.is_empty() {
            item.insert(key.to_owned(), value.into());
        }
    }
}

/// Amounts finer than a thousandth are rounded up.
fn resource_list(list: &mut Object) {
    for value in list.values_mut() {
        let Some(quantity) = value.as_str().filter(|t| t.ends_with(['n', 'u'])).and_then(|t| Quantity::parse(t).ok())
        else {
            continue;
        };
        *value = Quantity::from_milli(quantity.milli_value(), quantity.format()).to_string().into();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tag_decides_the_pull_policy() {
        assert_eq!(image_tag("nginx").as_deref(), Some("latest"));
        assert_eq!(image_tag("registry.example:5000/echo:1").as_deref(), Some("1"));
        assert_eq!(image_tag("localhost:5000/a/b").as_deref(), Some("latest"));
        assert_eq!(image_tag(&format!("echo@sha256:{}", "a".repeat(64))).as_deref(), Some(""));
        assert_eq!(image_tag("Bad_Value!"), None);
        assert_eq!(image_tag(""), None);
        assert_eq!(pull_policy("UPPER"), "IfNotPresent");
    }
}
