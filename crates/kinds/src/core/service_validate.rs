//! Validates a Service.

use std::collections::HashSet;
use std::net::IpAddr;
use trireme_machinery::go;

use serde_json::Value;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::names;
use trireme_machinery::path::Path;

use crate::check::{JsonField, go_json_object};
use crate::{ip, metadata};

const ONLY_LOAD_BALANCER: &str = "may only be used when `type` is 'LoadBalancer'";
const SOURCE_RANGES_ANNOTATION: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";
const MAX_AFFINITY_SECONDS: i64 = 86400;

/// Validates a new or updated Service.
pub(super) fn validate(service: &Value, errors: &mut ErrorList) {
    let spec = JsonField::field(service, "spec");
    validate_topology_mode(&JsonField::field(service, "metadata").get("annotations"), errors);
    let ty = spec.str("type");
    let ips: Vec<&str> = spec.list("clusterIPs").iter().map(JsonField::text).collect();
    let headless = ips == ["None"];
    if spec.is_empty("ports") && !headless && ty != "ExternalName" {
        spec.required("ports", errors);
    }
    match ty {
        "LoadBalancer" | "NodePort" if headless => {
            let path = spec.path.child("clusterIPs").index(0);
            errors.push(field::invalid(&path, "None", format!("may not be set to 'None' for {ty} services")));
        }
        "ExternalName" => validate_external_name(&spec, errors),
        _ => {}
    }
    validate_ports(&spec, errors);
    errors.extend(metadata::labels(spec.get("selector").value, &spec.path.child("selector")));
    validate_session_affinity(&spec, errors);
    if ty != "ExternalName" {
        validate_cluster_ips(&spec, headless, errors);
    }
    for address in spec.list("externalIPs") {
        let ip_errors = ip::validate_address(&address.path, address.text());
        let is_valid = ip_errors.is_empty();
        errors.extend(ip_errors);
        if is_valid {
            validate_endpoint_ip(address.text(), &address.path, errors);
        }
    }
    spec.required_one_of("type", &["ClusterIP", "ExternalName", "LoadBalancer", "NodePort"], errors);
    validate_port_numbers(&spec, ty, errors);
    validate_source_ranges(service, &spec, errors);
    if ty != "LoadBalancer" {
        for key in ["allocateLoadBalancerNodePorts", "loadBalancerClass"] {
            spec.forbidden(key, ONLY_LOAD_BALANCER, errors);
        }
    } else {
        if !spec.has("allocateLoadBalancerNodePorts") {
            errors.push(field::required(&Path::new("allocateLoadBalancerNodePorts"), ""));
        }
        if spec.has("loadBalancerClass") {
            spec.validate_name("loadBalancerClass", names::is_qualified_name, errors);
        }
    }
    validate_traffic_policies(&spec, ty, errors);
}

/// The annotation and its deprecated predecessor must agree.
fn validate_topology_mode(annotations: &JsonField<'_>, errors: &mut ErrorList) {
    const MODE: &str = "service.kubernetes.io/topology-mode";
    const HINTS: &str = "service.kubernetes.io/topology-aware-hints";
    if annotations.has(MODE) && annotations.has(HINTS) && annotations.str(MODE) != annotations.str(HINTS) {
        let detail = format!("must match annotations[{HINTS}] when both are specified");
        errors.push(field::invalid(&annotations.path.key(MODE), annotations.str(MODE), detail));
    }
}

fn validate_external_name(spec: &JsonField<'_>, errors: &mut ErrorList) {
    let detail = "may not be set for ExternalName services";
    for key in ["clusterIPs", "ipFamilies", "ipFamilyPolicy"] {
        if !spec.is_empty(key) {
            errors.push(field::forbidden(&spec.path.child(key), detail));
        }
    }
    let name = spec.str("externalName");
    let name = name.strip_suffix('.').unwrap_or(name);
    let path = spec.path.child("externalName");
    if name.is_empty() {
        errors.push(field::required(&path, ""));
    } else {
        errors.extend(names::is_dns1123_subdomain(name).into_iter().map(|m| field::invalid(&path, name, m)));
    }
}

fn validate_ports(spec: &JsonField<'_>, errors: &mut ErrorList) {
    let ports = spec.list("ports");
    let mut seen = HashSet::new();
    for port in &ports {
        let name = port.str("name");
        if name.is_empty() {
            if ports.len() > 1 {
                port.required("name", errors);
            }
        } else {
            port.validate_name("name", names::is_dns1123_label, errors);
            if seen.contains(&name) {
                errors.push(field::duplicate(&port.path.child("name"), name));
            }
            seen.insert(name);
        }
        port.validate_port("port", errors);
        port.required_one_of("protocol", &["SCTP", "TCP", "UDP"], errors);
        let target = port.get("targetPort");
        match target.value.as_str() {
            Some(_) => target.validate_value(names::is_port_name, errors),
            None => port.validate_port("targetPort", errors),
        }
        if port.has("appProtocol") {
            port.validate_name("appProtocol", names::is_qualified_name, errors);
        }
    }
}

fn validate_port_numbers(spec: &JsonField<'_>, ty: &str, errors: &mut ErrorList) {
    let ports = spec.list("ports");
    if ty == "ClusterIP" {
        for port in ports.iter().filter(|p| p.int("nodePort") != 0) {
            errors.push(field::forbidden(&port.path.child("nodePort"), "may not be used when `type` is 'ClusterIP'"));
        }
    }
    let (mut node_ports, mut service_ports) = (HashSet::new(), HashSet::new());
    for port in ports.iter().filter(|p| p.int("nodePort") != 0) {
        let key = (port.str("protocol"), port.int("nodePort"));
        if node_ports.contains(&key) {
            errors.push(field::duplicate(&port.path.child("nodePort"), &key.1));
        }
        node_ports.insert(key);
    }
    for port in &ports {
        let key = (port.str("protocol"), port.int("port"));
        if service_ports.contains(&key) {
            let formatted = go_json_object([
                ("Name", "\"\"".to_owned()),
                ("Protocol", go::json(&key.0.into())),
                ("AppProtocol", "null".to_owned()),
                ("Port", key.1.to_string()),
                ("TargetPort", "0".to_owned()),
                ("NodePort", "0".to_owned()),
            ]);
            errors.push(field::duplicate(&port.path, port.value).with_formatted_value(formatted));
        }
        service_ports.insert(key);
    }
}

fn validate_session_affinity(spec: &JsonField<'_>, errors: &mut ErrorList) {
    spec.required_one_of("sessionAffinity", &["ClientIP", "None"], errors);
    let config = spec.get("sessionAffinityConfig");
    match spec.str("sessionAffinity") {
        "ClientIP" => {
            let timeout = config.get("clientIP").get("timeoutSeconds");
            match timeout.value.as_i64() {
                None => errors.push(field::required(&config.path, "when session affinity type is ClientIP")),
                Some(seconds) if seconds <= 0 || seconds > MAX_AFFINITY_SECONDS => {
                    let detail = format!("must be greater than 0 and less than {MAX_AFFINITY_SECONDS}");
                    errors.push(field::invalid(&timeout.path, &seconds, detail));
                }
                Some(_) => {}
            }
        }
        "None" => spec.forbidden("sessionAffinityConfig", "must not be set when session affinity is None", errors),
        _ => {}
    }
}

fn validate_cluster_ips(spec: &JsonField<'_>, headless: bool, errors: &mut ErrorList) {
    let ips = spec.list("clusterIPs");
    let first = ips.first().map(|n| n.text());
    match (spec.str("clusterIP"), first) {
        ("", Some(_)) => spec.invalid("clusterIPs", "must be empty when `clusterIP` is not specified", errors),
        ("", None) => {}
        (_, None) => {
            spec.required("clusterIPs", errors);
        }
        (ip, Some(first)) if ip != first => spec.invalid("clusterIPs", "first value must match `clusterIP`", errors),
        _ => {}
    }
    let families = spec.list("ipFamilies");
    for (i, family) in families.iter().enumerate() {
        if !matches!(family.text(), "IPv4" | "IPv6") {
            errors.push(field::not_supported(&family.path, &family.text(), ["IPv4", "IPv6"]));
        }
        if families[..i].iter().any(|f| f.text() == family.text()) {
            errors.push(field::duplicate(&family.path, family.text()));
        }
    }
    spec.one_of("ipFamilyPolicy", &["PreferDualStack", "RequireDualStack", "SingleStack"], errors);
    let mut has_invalid = false;
    for (i, address) in ips.iter().enumerate() {
        if i == 0 && address.text() == "None" {
            if ips.len() > 1 {
                has_invalid = true;
                spec.invalid("clusterIPs", "'None' must be the first and only value", errors);
            }
            continue;
        }
        let ip_errors = ip::validate_address(&address.path, address.text());
        has_invalid |= !ip_errors.is_empty();
        errors.extend(ip_errors);
    }
    if ips.len() > 2 {
        spec.invalid("clusterIPs", "may only hold up to 2 values", errors);
    }
    if has_invalid || headless {
        return;
    }
    let is_v6 = |node: &JsonField<'_>| node.text().parse::<IpAddr>().is_ok_and(|ip| ip.is_ipv6());
    if ips.len() == 2 && is_v6(&ips[0]) == is_v6(&ips[1]) {
        spec.invalid("clusterIPs", "may specify no more than one IP for each IP family", errors);
    }
    for (i, (address, family)) in ips.iter().zip(&families).enumerate() {
        let expected = family.text();
        if matches!(expected, "IPv4" | "IPv6") && (expected == "IPv6") != is_v6(address) {
            let detail = format!("expected an {expected} value as indicated by `ipFamilies[{i}]`");
            errors.push(field::invalid(&address.path, address.text(), detail));
        }
    }
}

/// Rejects addresses that an endpoint may not have.
pub(crate) fn validate_endpoint_ip(text: &str, path: &Path, errors: &mut ErrorList) {
    let Some(ip) = ip::parse(text) else {
        errors.push(field::invalid(path, text, "must be a valid IP address"));
        return;
    };
    let mut invalid_if = |condition: bool, detail: &str| {
        if condition {
            errors.push(field::invalid(path, text, detail));
        }
    };
    invalid_if(ip.is_unspecified(), &format!("may not be unspecified ({text})"));
    invalid_if(ip.is_loopback(), "may not be in the loopback range (127.0.0.0/8, ::1/128)");
    let link_local = match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    invalid_if(link_local, "may not be in the link-local range (169.254.0.0/16, fe80::/10)");
    let link_local_multicast = match ip {
        IpAddr::V4(ip) => ip.octets()[..3] == [224, 0, 0],
        IpAddr::V6(ip) => ip.segments()[0] & 0xff0f == 0xff02,
    };
    invalid_if(link_local_multicast, "may not be in the link-local multicast range (224.0.0.0/24, ff02::/10)");
}

fn validate_source_ranges(service: &Value, spec: &JsonField<'_>, errors: &mut ErrorList) {
    let is_load_balancer = spec.str("type") == "LoadBalancer";
    let ranges = spec.list("loadBalancerSourceRanges");
    if !ranges.is_empty() {
        let path = spec.path.child("LoadBalancerSourceRanges");
        if !is_load_balancer {
            errors.push(field::forbidden(&path, ONLY_LOAD_BALANCER));
        }
        for (i, range) in ranges.iter().enumerate() {
            errors.extend(ip::validate_cidr(&path.index(i), range.text().trim()));
        }
    } else if let Some(annotation) = service["metadata"]["annotations"][SOURCE_RANGES_ANNOTATION].as_str() {
        let path = Path::new("metadata").child("annotations").key(SOURCE_RANGES_ANNOTATION);
        if !is_load_balancer {
            errors.push(field::forbidden(&path, ONLY_LOAD_BALANCER));
        }
        for range in annotation.trim().split(',').filter(|r| !r.is_empty()) {
            errors.extend(ip::validate_cidr(&path, range.trim()));
        }
    }
}

fn validate_traffic_policies(spec: &JsonField<'_>, ty: &str, errors: &mut ErrorList) {
    let external = matches!(ty, "NodePort" | "LoadBalancer") || (ty == "ClusterIP" && !spec.is_empty("externalIPs"));
    if external {
        spec.required_one_of("externalTrafficPolicy", &["Cluster", "Local"], errors);
    } else if !spec.is_empty("externalTrafficPolicy") {
        spec.invalid("externalTrafficPolicy", "may only be set for externally-accessible services", errors);
    }
    if ty == "LoadBalancer" && spec.str("externalTrafficPolicy") == "Local" {
        if spec.required("healthCheckNodePort", errors) {
            spec.validate_port("healthCheckNodePort", errors);
        }
    } else if spec.int("healthCheckNodePort") != 0 {
        let detail = "may only be set when `type` is 'LoadBalancer' and `externalTrafficPolicy` is 'Local'";
        spec.invalid("healthCheckNodePort", detail, errors);
    }
    if spec.has("internalTrafficPolicy") {
        spec.one_of("internalTrafficPolicy", &["Cluster", "Local"], errors);
    } else if matches!(ty, "NodePort" | "LoadBalancer" | "ClusterIP") {
        errors.push(field::required(&spec.path.child("internalTrafficPolicy"), ""));
    }
    spec.one_of("trafficDistribution", &["PreferClose", "PreferSameZone", "PreferSameNode"], errors);
}

/// Validates an update.
pub(super) fn validate_update(new: &Value, old: &Value, errors: &mut ErrorList) {
    let annotation = old["metadata"]["annotations"][SOURCE_RANGES_ANNOTATION].as_str().unwrap_or_default();
    let old_addresses =
        ["clusterIPs", "externalIPs", "loadBalancerSourceRanges"].map(|key| JsonField::field(old, "spec").list(key));
    ip::allow_existing_legacy_forms(
        old_addresses.iter().flatten().map(JsonField::text).chain(annotation.split(',')).map(str::trim),
        errors,
    );
    let (new, old) = (JsonField::field(new, "spec"), JsonField::field(old, "spec"));
    let is_load_balancer = |spec: &JsonField<'_>| spec.str("type") == "LoadBalancer";
    if is_load_balancer(&new)
        && is_load_balancer(&old)
        && new.get("loadBalancerClass").value != old.get("loadBalancerClass").value
    {
        new.invalid("loadBalancerClass", "may not change once set", errors);
    }
    let needs_health_check =
        |spec: &JsonField<'_>| is_load_balancer(spec) && spec.str("externalTrafficPolicy") == "Local";
    if needs_health_check(&new)
        && needs_health_check(&old)
        && new.int("healthCheckNodePort") != old.int("healthCheckNodePort")
    {
        errors.push(field::forbidden(&new.path.child("healthCheckNodePort"), "field is immutable"));
    }
    if old.str("type") == "ExternalName" || new.str("type") == "ExternalName" {
        return;
    }
    validate_primary_unchanged(&new, &old, "clusterIPs", errors);
    if new.str("clusterIP") != "None" && old.str("clusterIP") != "None" {
        validate_primary_unchanged(&new, &old, "ipFamilies", errors);
    }
}

/// The primary entry is immutable. The secondary may be added or removed along with the policy.
fn validate_primary_unchanged(new: &JsonField<'_>, old: &JsonField<'_>, key: &str, errors: &mut ErrorList) {
    let (entries, old_entries) = (new.list(key), old.list(key));
    let (Some(first), Some(old_first)) = (entries.first(), old_entries.first()) else { return };
    let second_changed = entries.len() == 2 && old_entries.len() == 2 && entries[1].value != old_entries[1].value;
    if first.value != old_first.value || second_changed {
        let path = if first.value == old_first.value { &entries[1].path } else { &first.path };
        errors.push(field::invalid(path, new.get(key).value, "may not change once set"));
    } else if entries.len() < old_entries.len() && new.str("ipFamilyPolicy") != "SingleStack" {
        let detail = "must be set to 'SingleStack' when releasing the secondary";
        let noun = if key == "clusterIPs" { "cluster IP" } else { "ipFamily" };
        errors.push(field::invalid(
            &new.path.child("ipFamilyPolicy"),
            new.str("ipFamilyPolicy"),
            format!("{detail} {noun}"),
        ));
    }
}
