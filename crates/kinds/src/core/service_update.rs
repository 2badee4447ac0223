//! When a Service's type changes, drops the fields that the new type does not use, unless the client changed them.

use serde_json::Value;

use crate::json;

/// Removes fields that no longer apply, unless the update also changed them.
pub(super) fn drop_type_dependent_fields(new: &mut Value, old: &Value) {
    let ty = |service: &Value| json::str(service, "spec.type").to_owned();
    let (new_type, old_type) = (ty(new), ty(old));
    let has_cluster_ip = |ty: &str| ty != "ExternalName";
    if has_cluster_ip(&old_type) && !has_cluster_ip(&new_type) {
        let same_ips = is_unchanged(new, old, "clusterIP") && is_unchanged(new, old, "clusterIPs");
        drop_if(new, same_ips, &["clusterIP", "clusterIPs"]);
        let same_families = is_unchanged(new, old, "ipFamilies");
        drop_if(new, same_families, &["ipFamilies"]);
        let same_policy = is_unchanged(new, old, "ipFamilyPolicy");
        drop_if(new, same_policy, &["ipFamilyPolicy"]);
    }
    if has_node_ports(&old_type) && !has_node_ports(&new_type) && same_node_ports(new, old) {
        for port in new["spec"]["ports"].as_array_mut().into_iter().flatten() {
            if let Some(port) = port.as_object_mut() {
                port.remove("nodePort");
            }
        }
    }
    let needs_health_check_port =
        |ty: &str, s: &Value| ty == "LoadBalancer" && json::str(s, "spec.externalTrafficPolicy") == "Local";
    if needs_health_check_port(&old_type, old) && !needs_health_check_port(&new_type, new) {
        let unchanged = is_unchanged(new, old, "healthCheckNodePort");
        drop_if(new, unchanged, &["healthCheckNodePort"]);
    }
    if old_type == "LoadBalancer" && new_type != "LoadBalancer" {
        for key in ["allocateLoadBalancerNodePorts", "loadBalancerClass"] {
            let unchanged = is_unchanged(new, old, key);
            drop_if(new, unchanged, &[key]);
        }
    }
    if is_externally_accessible(&old_type, old) && !is_externally_accessible(&new_type, new) {
        let unchanged = is_unchanged(new, old, "externalTrafficPolicy");
        drop_if(new, unchanged, &["externalTrafficPolicy"]);
    }
    if new_type != "LoadBalancer"
        && let Some(balancer) = new["status"]["loadBalancer"].as_object_mut()
    {
        balancer.clear();
    }
}

fn has_node_ports(ty: &str) -> bool {
    matches!(ty, "NodePort" | "LoadBalancer")
}

fn is_externally_accessible(ty: &str, service: &Value) -> bool {
    matches!(ty, "NodePort" | "LoadBalancer")
        || (ty == "ClusterIP" && !json::list(service, "spec.externalIPs").is_empty())
}

fn is_unchanged(new: &Value, old: &Value, key: &str) -> bool {
    new["spec"][key] == old["spec"][key]
}

fn same_node_ports(new: &Value, old: &Value) -> bool {
    let ports = |service: &Value| {
        json::list(service, "spec.ports").iter().map(|p| json::int(p, "nodePort")).collect::<Vec<_>>()
    };
    let old_ports = ports(old);
    ports(new).iter().all(|port| *port == 0 || old_ports.contains(port))
}

fn drop_if(service: &mut Value, unchanged: bool, keys: &[&str]) {
    if unchanged && let Some(spec) = service["spec"].as_object_mut() {
        for key in keys {
            spec.remove(*key);
        }
    }
}
