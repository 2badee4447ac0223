//! The downward API: fields of a Pod and resources of its containers, as text.

use crate::error::{Error, Result};
use crate::model::resources::{milli, whole_units};
use crate::model::view::{self, spec};
use k8s_openapi::api::core::v1::{Container, ObjectFieldSelector, Pod, ResourceFieldSelector, ResourceRequirements};
use std::collections::BTreeMap;
use trireme_machinery::go::quote;
use trireme_machinery::quantity::Quantity;

/// The values of the downward API that are not in the Pod's spec.
#[derive(Debug, Clone, Default)]
pub(crate) struct DownwardValues {
    /// Addresses of the node.
    pub(crate) node_ips: Vec<String>,
    /// Addresses of the Pod, once it has any.
    pub(crate) pod_ips: Vec<String>,
    /// Allocatable CPU in millicores: the default of a CPU limit.
    pub(crate) node_milli_cpu: i64,
    /// Allocatable memory in bytes: the default of a memory limit.
    pub(crate) node_memory: i64,
    /// Allocatable ephemeral storage in bytes.
    pub(crate) node_storage: i64,
}

/// A Pod's addresses, with that of the node's primary family first. The runtime may list them in another order.
pub(crate) fn primary_first(pod_ips: &[String], node_ips: &[String]) -> Vec<String> {
    let is_ipv6 = |ip: &String| ip.contains(':');
    let mut sorted = pod_ips.to_vec();
    sorted.sort_by_key(|ip| is_ipv6(ip) != node_ips.first().is_some_and(is_ipv6));
    sorted
}

/// Resolves a `fieldRef`.
pub(crate) fn field(pod: &Pod, selector: &ObjectFieldSelector, downward_values: &DownwardValues) -> Result<String> {
    let meta = &pod.metadata;
    let path = selector.field_path.as_str();
    let lookup = |map: Option<&BTreeMap<String, String>>, key: &str| {
        Ok(map.and_then(|map| map.get(key)).cloned().unwrap_or_default())
    };
    if let Some(key) = subscript(path, "metadata.labels") {
        return lookup(meta.labels.as_ref(), key);
    }
    if let Some(key) = subscript(path, "metadata.annotations") {
        return lookup(meta.annotations.as_ref(), key);
    }
    let owned = |text: Option<&str>| Ok(text.unwrap_or_default().to_owned());
    let pod_ips = || primary_first(&downward_values.pod_ips, &downward_values.node_ips);
    match path {
        "metadata.name" => owned(meta.name.as_deref()),
        "metadata.namespace" => owned(meta.namespace.as_deref()),
        "metadata.uid" => owned(meta.uid.as_deref()),
        "metadata.labels" => Ok(format_map(meta.labels.as_ref())),
        "metadata.annotations" => Ok(format_map(meta.annotations.as_ref())),
        "spec.nodeName" => owned(spec(pod).node_name.as_deref()),
        "spec.serviceAccountName" => owned(spec(pod).service_account_name.as_deref()),
        "status.hostIP" => owned(downward_values.node_ips.first().map(String::as_str)),
        "status.hostIPs" => Ok(downward_values.node_ips.join(",")),
        "status.podIP" => owned(pod_ips().first().map(String::as_str)),
        "status.podIPs" => Ok(pod_ips().join(",")),
        other => Err(Error::Pod(format!("unsupported fieldPath: {other}"))),
    }
}

fn subscript<'a>(path: &'a str, field: &str) -> Option<&'a str> {
    path.strip_prefix(field)?.strip_prefix("['")?.strip_suffix("']")
}

/// Formats sorted `key="value"` lines, with values quoted like Go's `%q`.
fn format_map(map: Option<&BTreeMap<String, String>>) -> String {
    let lines: Vec<String> = map.into_iter().flatten().map(|(key, value)| format!("{key}={}", quote(value))).collect();
    lines.join("\n")
}

/// Resolves a `resourceFieldRef`: a container's request or limit, divided by the divisor and rounded up.
pub(crate) fn resource(
    pod: &Pod,
    container: &Container,
    selector: &ResourceFieldSelector,
    downward_values: &DownwardValues,
) -> Result<String> {
    let container_name = selector.container_name.as_deref().filter(|name| !name.is_empty());
    let found;
    let container = match container_name {
        Some(name) => {
            found = view::container(pod, name).ok_or_else(|| Error::Pod(format!("container {name} not found")))?.1;
            &found
        }
        None => container,
    };
    let empty = ResourceRequirements::default();
    let resources = container.resources.as_ref().unwrap_or(&empty);
    let (limits, requests) = (resources.limits.as_ref(), resources.requests.as_ref());
    let divisor = divisor(selector)?;
    let cpu = |milli: i64| {
        let unit = divisor.milli_value().max(1);
        milli.div_euclid(unit) + i64::from(milli.rem_euclid(unit) != 0)
    };
    let bytes = |value: i64| {
        let unit = divisor.value().max(1);
        value.div_euclid(unit) + i64::from(value.rem_euclid(unit) != 0)
    };
    let positive = |value: Option<i64>| value.filter(|value| *value > 0);
    let pod_limits = spec(pod).resources.as_ref().and_then(|resources| resources.limits.as_ref());
    let cpu_limit = positive(milli(limits, "cpu")).or(positive(milli(pod_limits, "cpu")));
    let memory_limit = positive(whole_units(limits, "memory")).or(positive(whole_units(pod_limits, "memory")));
    let value = match selector.resource.as_str() {
        "limits.cpu" => cpu(cpu_limit.unwrap_or(downward_values.node_milli_cpu)),
        "limits.memory" => bytes(memory_limit.unwrap_or(downward_values.node_memory)),
        "limits.ephemeral-storage" => {
            bytes(positive(whole_units(limits, "ephemeral-storage")).unwrap_or(downward_values.node_storage))
        }
        "requests.cpu" => cpu(milli(requests, "cpu").unwrap_or_default()),
        "requests.memory" => bytes(whole_units(requests, "memory").unwrap_or_default()),
        "requests.ephemeral-storage" => bytes(whole_units(requests, "ephemeral-storage").unwrap_or_default()),
        other => {
            if let Some(name) = other.strip_prefix("limits.").filter(|name| name.starts_with("hugepages-")) {
                bytes(whole_units(limits, name).unwrap_or_default())
            } else if let Some(name) = other.strip_prefix("requests.").filter(|name| name.starts_with("hugepages-")) {
                bytes(whole_units(requests, name).unwrap_or_default())
            } else {
                return Err(Error::Pod(format!("unsupported container resource : {other}")));
            }
        }
    };
    Ok(value.to_string())
}

/// A divisor of 0 means 1: Go clients serialise an unset divisor as `"0"`.
fn divisor(selector: &ResourceFieldSelector) -> Result<Quantity> {
    let parse = |text: &str| Quantity::parse(text).map_err(|error| Error::Pod(format!("divisor {text}: {error}")));
    let text = selector.divisor.as_ref().map(|divisor| divisor.0.as_str()).filter(|text| !text.is_empty());
    match text.map(parse).transpose()? {
        Some(divisor) if divisor.milli_value() != 0 => Ok(divisor),
        _ => parse("1"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod() -> Pod {
        serde_json::from_value(serde_json::json!({
            "metadata": {
                "name": "p", "labels": {"b": "x\"y", "a.b/c": "1"}, "annotations": {"note": "no\u{200b}width"},
            },
            "spec": {"containers": [{"name": "c", "resources": {"limits": {"cpu": "1500m"}, "requests": {"memory": "100"}}}]},
        }))
        .unwrap()
    }

    fn value_of(path: &str) -> String {
        let selector = ObjectFieldSelector { api_version: None, field_path: path.into() };
        field(&pod(), &selector, &DownwardValues { pod_ips: vec!["1.2.3.4".into()], ..Default::default() }).unwrap()
    }

    #[test]
    fn resolves_pod_fields() {
        assert_eq!(value_of("metadata.name"), "p");
        assert_eq!(value_of("metadata.labels['a.b/c']"), "1");
        assert_eq!(value_of("metadata.labels['none']"), "");
        assert_eq!(value_of("metadata.labels"), "a.b/c=\"1\"\nb=\"x\\\"y\"");
        // Go's `%q` escapes non-printable characters.
        assert_eq!(value_of("metadata.annotations"), r#"note="no\u200bwidth""#);
        assert_eq!(value_of("status.podIP"), "1.2.3.4");
    }

    #[test]
    fn a_missing_limit_defaults_to_that_of_the_pod() {
        let mut pod = pod();
        let limits = serde_json::json!({"limits": {"cpu": "4", "memory": "512"}});
        pod.spec.as_mut().unwrap().resources = serde_json::from_value(limits).unwrap();
        let limit = |name: &str| {
            let selector = ResourceFieldSelector { resource: name.into(), ..Default::default() };
            resource(&pod, &spec(&pod).containers[0], &selector, &DownwardValues::default()).unwrap()
        };
        assert_eq!([limit("limits.cpu"), limit("limits.memory")], ["2", "512"]);
    }

    #[test]
    fn resources_are_rounded_up_and_defaulted() {
        let pod = pod();
        let container = &pod.spec.as_ref().unwrap().containers[0];
        let downward_values = DownwardValues { node_memory: 4096, ..Default::default() };
        for (name, divisor, value) in [
            ("limits.cpu", None, "2"),
            ("limits.cpu", Some("0"), "2"),
            ("limits.cpu", Some("0m"), "2"),
            ("limits.memory", Some("0"), "4096"),
            ("limits.cpu", Some("1m"), "1500"),
            ("limits.memory", Some("1Ki"), "4"),
            ("requests.memory", Some("64"), "2"),
            ("requests.cpu", None, "0"),
        ] {
            let selector = ResourceFieldSelector {
                resource: name.into(),
                divisor: divisor.map(|d: &str| k8s_openapi::apimachinery::pkg::api::resource::Quantity(d.into())),
                container_name: None,
            };
            assert_eq!(resource(&pod, container, &selector, &downward_values).unwrap(), value, "{name}");
        }
    }
}
