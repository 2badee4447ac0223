//! Warnings about a Service.

use serde_json::Value;

use crate::check::JsonField;
use crate::ip;

/// Warnings about a Service.
pub(super) fn for_service(service: &Value) -> Vec<String> {
    let spec = JsonField::field(service, "spec");
    let ty = spec.str("type");
    let headless = ty == "ClusterIP" && spec.str("clusterIP") == "None";
    let has_external_ips = !spec.is_empty("externalIPs");
    let has_topology_hints =
        service["metadata"]["annotations"].get("service.kubernetes.io/topology-aware-hints").is_some();
    let candidates = [
        (
            has_topology_hints,
            "annotation service.kubernetes.io/topology-aware-hints is deprecated, please use \
             service.kubernetes.io/topology-mode instead",
        ),
        (headless && !spec.is_empty("loadBalancerIP"), "spec.loadBalancerIP is ignored for headless services"),
        (headless && has_external_ips, "spec.externalIPs is ignored for headless services"),
        (headless && spec.str("sessionAffinity") != "None", "spec.SessionAffinity is ignored for headless services"),
        (
            has_external_ips && !headless && ty != "ExternalName",
            "spec.externalIPs is deprecated and may no longer be implemented in some clusters",
        ),
        (ty == "ExternalName" && has_external_ips, "spec.externalIPs is ignored when spec.type is \"ExternalName\""),
        (
            ty != "ExternalName" && !spec.is_empty("externalName"),
            "spec.externalName is ignored when spec.type is not \"ExternalName\"",
        ),
        (
            spec.str("trafficDistribution") == "PreferClose",
            "spec.trafficDistribution: \"PreferClose\" is deprecated; use \"PreferSameZone\"",
        ),
    ];
    let mut warnings: Vec<String> =
        candidates.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text.to_owned()).collect();
    let addresses = [spec.list("clusterIPs"), spec.list("externalIPs"), vec![spec.get("loadBalancerIP")]];
    warnings.extend(addresses.iter().flatten().filter_map(ip::address_warning));
    warnings.extend(spec.list("loadBalancerSourceRanges").iter().flat_map(ip::cidr_warnings));
    warnings
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn warns_about_ignored_fields() {
        let headless = json!({"spec": {
            "type": "ClusterIP", "clusterIP": "None", "sessionAffinity": "ClientIP", "externalIPs": ["192.0.2.1"],
        }});
        assert_eq!(
            for_service(&headless),
            [
                "spec.externalIPs is ignored for headless services",
                "spec.SessionAffinity is ignored for headless services",
            ]
        );
        let cluster_ip = json!({"spec": {"type": "ClusterIP", "clusterIP": "10.0.0.1", "externalName": "a.example"}});
        assert_eq!(for_service(&cluster_ip), ["spec.externalName is ignored when spec.type is not \"ExternalName\""]);
        assert!(for_service(&json!({"spec": {"type": "NodePort", "sessionAffinity": "None"}})).is_empty());
    }
}
