//! Reads and fills in a Service's spec.

use serde_json::{Value, json};
use trireme_machinery::tree;

fn text<'a>(service: &'a Value, field: &str) -> &'a str {
    service["spec"][field].as_str().unwrap_or_default()
}

/// Whether the Service's type has a cluster IP.
pub(super) fn has_cluster_ip(service: &Value) -> bool {
    text(service, "type") != "ExternalName"
}

/// Whether the Service is headless.
pub(super) fn is_headless(service: &Value) -> bool {
    text(service, "clusterIP") == "None" || cluster_ips(service).first().is_some_and(|ip| ip == "None")
}

/// Whether each of the Service's ports gets a node port.
pub(super) fn needs_node_ports(service: &Value) -> bool {
    match text(service, "type") {
        "NodePort" => true,
        "LoadBalancer" => service["spec"]["allocateLoadBalancerNodePorts"].as_bool().unwrap_or(true),
        _ => false,
    }
}

/// Whether the Service's type allows node ports.
pub(super) fn may_have_node_ports(service: &Value) -> bool {
    matches!(text(service, "type"), "NodePort" | "LoadBalancer")
}

/// Whether the Service needs a health check node port.
pub(super) fn needs_health_check_port(service: &Value) -> bool {
    text(service, "type") == "LoadBalancer" && text(service, "externalTrafficPolicy") == "Local"
}

/// The Service's cluster IPs.
pub(super) fn cluster_ips(service: &Value) -> Vec<String> {
    tree::texts(service, &["spec", "clusterIPs"])
}

/// Sets `clusterIPs`, and `clusterIP` to the first of them.
pub(super) fn set_cluster_ips(service: &mut Value, ips: &[String]) {
    let spec = &mut service["spec"];
    if let Some(first) = ips.first() {
        spec["clusterIP"] = json!(first);
        spec["clusterIPs"] = json!(ips);
    } else if let Some(spec) = spec.as_object_mut() {
        spec.remove("clusterIP");
        spec.remove("clusterIPs");
    }
}

/// The port in a field, unless that is absent or 0. The field has 32 bits, so it may not be a valid port.
pub(super) fn specified_port(field: &Value) -> Option<i64> {
    field.as_i64().filter(|port| *port != 0)
}

/// The Service's node ports, if its type allows any.
pub(super) fn node_ports(service: &Value) -> Vec<i64> {
    if !may_have_node_ports(service) {
        return Vec::new();
    }
    let ports = service["spec"]["ports"].as_array().into_iter().flatten();
    ports.filter_map(|port| specified_port(&port["nodePort"])).collect()
}

/// Reconciles `clusterIP` and `clusterIPs` for clients that know only one of them.
pub(super) fn normalize_cluster_ips(service: &mut Value, old: Option<&Value>) {
    let (ip, ips) = (text(service, "clusterIP").to_owned(), cluster_ips(service));
    let Some(old) = old else {
        if !ip.is_empty() && ips.is_empty() {
            service["spec"]["clusterIPs"] = json!([ip]);
        }
        return;
    };
    let (old_ip, old_ips) = (text(old, "clusterIP"), cluster_ips(old));
    let mut ips = ips;
    if !old_ips.is_empty() && ips.is_empty() && ip == old_ip {
        ips.clone_from(&old_ips);
    }
    if ip != old_ip && ips == old_ips {
        ips = if ip.is_empty() { Vec::new() } else { vec![ip] };
    }
    let Some(spec) = service["spec"].as_object_mut() else { return };
    if ips.is_empty() {
        spec.remove("clusterIPs");
    } else {
        spec.insert("clusterIPs".into(), json!(ips));
    }
}

/// Copies from `old` the allocated values that `new` omits.
pub(super) fn preserve_allocated(new: &mut Value, old: &Value) {
    if has_cluster_ip(new) && has_cluster_ip(old) {
        if text(new, "clusterIP").is_empty() && !text(old, "clusterIP").is_empty() {
            new["spec"]["clusterIP"] = old["spec"]["clusterIP"].clone();
        }
        if cluster_ips(new).is_empty() && !cluster_ips(old).is_empty() {
            new["spec"]["clusterIPs"] = old["spec"]["clusterIPs"].clone();
        }
    }
    if needs_node_ports(new) && needs_node_ports(old) {
        preserve_node_ports(new, old);
    }
    if needs_health_check_port(new)
        && needs_health_check_port(old)
        && specified_port(&new["spec"]["healthCheckNodePort"]).is_none()
    {
        new["spec"]["healthCheckNodePort"] = old["spec"]["healthCheckNodePort"].clone();
    }
}

fn preserve_node_ports(new: &mut Value, old: &Value) {
    let new_ports = node_ports(new);
    let used: Vec<i64> = node_ports(old).into_iter().filter(|port| new_ports.contains(port)).collect();
    let old_ports: Vec<Value> = old["spec"]["ports"].as_array().cloned().unwrap_or_default();
    let ports = new.pointer_mut("/spec/ports").and_then(Value::as_array_mut);
    for port in ports.into_iter().flatten() {
        if specified_port(&port["nodePort"]).is_some() {
            continue;
        }
        let name = port["name"].as_str().unwrap_or_default();
        let old_port = old_ports.iter().rfind(|old| old["name"].as_str().unwrap_or_default() == name);
        let old_node_port = old_port.and_then(|old| specified_port(&old["nodePort"]));
        if let Some(old_node_port) = old_node_port
            && !used.contains(&old_node_port)
        {
            port["nodePort"] = json!(old_node_port);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_ip_and_cluster_ips_fill_each_other() {
        let mut service = json!({"spec": {"clusterIP": "10.0.0.1"}});
        normalize_cluster_ips(&mut service, None);
        assert_eq!(cluster_ips(&service), ["10.0.0.1"]);
        let old = service.clone();
        let mut cleared = json!({"spec": {"clusterIP": "", "clusterIPs": ["10.0.0.1"]}});
        normalize_cluster_ips(&mut cleared, Some(&old));
        assert!(cluster_ips(&cleared).is_empty());
    }

    #[test]
    fn update_preserves_allocations() {
        let old = json!({"spec": {"type": "NodePort", "clusterIP": "10.0.0.1", "clusterIPs": ["10.0.0.1"],
            "ports": [{"name": "a", "port": 80, "nodePort": 30001}]}});
        let mut new =
            json!({"spec": {"type": "NodePort", "ports": [{"name": "a", "port": 81}, {"name": "b", "port": 82}]}});
        preserve_allocated(&mut new, &old);
        assert_eq!(new["spec"]["clusterIP"], "10.0.0.1");
        assert_eq!(new["spec"]["ports"][0]["nodePort"], 30001);
        assert!(new["spec"]["ports"][1]["nodePort"].is_null());
    }
}
