//! Validates and defaults a Service's `ipFamilies` and `ipFamilyPolicy`.

use std::net::IpAddr;

use serde_json::{Value, json};
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::gvk::GroupVersionKind;
use trireme_machinery::path::Path;
use trireme_machinery::status::Status;
use trireme_machinery::{meta, tree};

use super::AddressRange;
use super::spec::{cluster_ips, has_cluster_ip, is_headless, set_cluster_ips};

const SINGLE_STACK: &str = "SingleStack";
const REQUIRE_DUAL_STACK: &str = "RequireDualStack";
const PREFER_DUAL_STACK: &str = "PreferDualStack";

/// The IP families of a Service.
pub(super) fn ip_families(service: &Value) -> Vec<String> {
    tree::texts(service, &["spec", "ipFamilies"])
}

fn policy(service: &Value) -> &str {
    service["spec"]["ipFamilyPolicy"].as_str().unwrap_or_default()
}

fn other_family(family: &str) -> &'static str {
    if family == "IPv4" { "IPv6" } else { "IPv4" }
}

fn has_selector(service: &Value) -> bool {
    service["spec"]["selector"].as_object().is_some_and(|selector| !selector.is_empty())
}

/// Fills in the IP families and family policy, and rejects values that conflict with the cluster or the Service's own
/// addresses.
pub(super) fn init_ip_families(
    service: &mut Value,
    old: Option<&Value>,
    ranges: &[AddressRange],
) -> Result<(), Status> {
    if !has_cluster_ip(service) || old.is_some_and(|old| is_unchanged_prefer_dual_stack(service, old)) {
        return Ok(());
    }
    let selectorless = service["spec"]["clusterIP"] == "None" && !has_selector(service);
    if policy(service).is_empty() {
        let old_policy = old.map(policy).unwrap_or_default().to_owned();
        let default = if selectorless { REQUIRE_DUAL_STACK } else { SINGLE_STACK };
        service["spec"]["ipFamilyPolicy"] = json!(if old_policy.is_empty() { default } else { &old_policy });
    }
    // Malformed addresses and families are left for validation to reject.
    if !is_well_formed(service) {
        return Ok(());
    }
    let mut errors = ErrorList::new();
    if let Some(old) = old {
        downgrade_to_single_stack(service, old, &mut errors);
    }
    validate_single_stack(service, &mut errors);
    let mut families = requested_families(service, ranges, &mut errors);
    fail_on_errors(service, errors)?;
    if !selectorless {
        fail_on_errors(service, validate_supported(service, &families, ranges))?;
    }

    if families.is_empty() {
        families.push(ranges.first().map_or("IPv4", AddressRange::family).to_owned());
    }
    // Without a selector, endpoints may be of both families, whatever the cluster supports.
    if policy(service) != SINGLE_STACK && families.len() == 1 && (selectorless || ranges.len() == 2) {
        families.push(other_family(&families[0]).to_owned());
    }
    service["spec"]["ipFamilies"] = json!(families);
    Ok(())
}

/// Checks that a single-stack Service has neither two addresses nor two families.
fn validate_single_stack(service: &Value, errors: &mut ErrorList) {
    if policy(service) != SINGLE_STACK {
        return;
    }
    for (field_name, count) in
        [("cluster IPs", cluster_ips(service).len()), ("IP families", ip_families(service).len())]
    {
        if count == 2 {
            let reason =
                format!("must be 'RequireDualStack' or 'PreferDualStack' when multiple {field_name} are specified");
            errors.push(field::invalid(&Path::new("spec").child("ipFamilyPolicy"), SINGLE_STACK, reason));
        }
    }
}

/// The families that a Service specifies, followed by those of its additional addresses.
fn requested_families(service: &Value, ranges: &[AddressRange], errors: &mut ErrorList) -> Vec<String> {
    let (mut families, ips) = (ip_families(service), cluster_ips(service));
    for (index, ip) in ips.iter().enumerate().take_while(|(_, ip)| *ip != "None") {
        if index < families.len() {
            continue;
        }
        let family = match ip.parse() {
            Ok(IpAddr::V4(_)) => "IPv4",
            _ => "IPv6",
        };
        if is_configured(family, ranges) {
            families.push(family.to_owned());
        } else {
            let path = Path::new("spec").child("clusterIPs").index(index);
            errors.push(field::invalid(&path, &ips, format!("{family} is not configured on this cluster")));
        }
    }
    families
}

/// Returns errors for what a Service requests and the cluster does not support.
fn validate_supported(service: &Value, families: &[String], ranges: &[AddressRange]) -> ErrorList {
    let mut errors = ErrorList::new();
    if policy(service) == REQUIRE_DUAL_STACK && ranges.len() < 2 {
        let path = Path::new("spec").child("ipFamilyPolicy");
        errors.push(field::invalid(
            &path,
            REQUIRE_DUAL_STACK,
            "this cluster is not configured for dual-stack services",
        ));
    }
    for (index, family) in families.iter().enumerate().filter(|(_, family)| !is_configured(family, ranges)) {
        let path = Path::new("spec").child("ipFamilies").index(index);
        errors.push(field::invalid(&path, family, "not configured on this cluster"));
    }
    errors
}

fn is_configured(family: &str, ranges: &[AddressRange]) -> bool {
    ranges.iter().any(|range| range.family() == family)
}

/// A PreferDualStack Service that specifies its previous values stays unchanged, whatever the cluster now supports.
fn is_unchanged_prefer_dual_stack(new: &Value, old: &Value) -> bool {
    let same_type = new["spec"]["type"] == old["spec"]["type"];
    let old_policy = policy(old);
    same_type
        && policy(new) == PREFER_DUAL_STACK
        && (old_policy.is_empty() || old_policy == PREFER_DUAL_STACK)
        && cluster_ips(new) == cluster_ips(old)
        && ip_families(new) == ip_families(old)
}

/// On update, switching to single-stack releases the second family; any other policy must keep it.
fn downgrade_to_single_stack(service: &mut Value, old: &Value, errors: &mut ErrorList) {
    let (ips, families) = (cluster_ips(service), ip_families(service));
    let (old_ips, old_families) = (cluster_ips(old), ip_families(old));
    if policy(service) == SINGLE_STACK {
        if ips == old_ips && ips.len() > 1 {
            set_cluster_ips(service, &ips[..1]);
        }
        if families == old_families && families.len() > 1 {
            service["spec"]["ipFamilies"] = json!(families[..1]);
        }
        return;
    }
    let path = Path::new("spec").child("ipFamilyPolicy");
    let new_policy = policy(service).to_owned();
    let mut reject_release = |field_name: &str| {
        errors.push(field::invalid(
            &path,
            &new_policy,
            format!("must be 'SingleStack' to release the secondary {field_name}"),
        ));
    };
    if !ips.is_empty() && ips.len() < old_ips.len() && all_non_empty(&ips) {
        reject_release("cluster IP");
    }
    if !families.is_empty() && families.len() < old_families.len() {
        reject_release("IP family");
    }
}

fn all_non_empty(ips: &[String]) -> bool {
    ips.iter().all(|ip| !ip.is_empty())
}

fn is_well_formed(service: &Value) -> bool {
    let (ips, families) = (cluster_ips(service), ip_families(service));
    let first = service["spec"]["clusterIP"].as_str().unwrap_or_default();
    let is_valid_family = |family: &String| family == "IPv4" || family == "IPv6";
    let matches_family = |(ip, family): (&String, &String)| match ip.parse::<IpAddr>() {
        Ok(ip) => ip.is_ipv4() == (family == "IPv4"),
        Err(_) => ip == "None",
    };
    let is_valid_policy = matches!(policy(service), SINGLE_STACK | PREFER_DUAL_STACK | REQUIRE_DUAL_STACK);
    is_valid_policy
        && ips.len() <= 2
        && families.len() <= 2
        && ips.first().map_or("", String::as_str) == first
        && families.iter().all(is_valid_family)
        && ips.iter().all(|ip| ip == "None" || ip.parse::<IpAddr>().is_ok())
        && (is_headless(service) || ips.iter().zip(&families).all(matches_family))
        && (families.len() < 2 || families[0] != families[1])
}

fn fail_on_errors(service: &Value, errors: ErrorList) -> Result<(), Status> {
    if errors.is_empty() {
        return Ok(());
    }
    Err(Status::invalid(&GroupVersionKind::new("", "v1", "Service"), meta::name(service), errors))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn defaulted(spec: Value) -> Value {
        let mut service = json!({"metadata": {"name": "web"}, "spec": spec});
        init_ip_families(&mut service, None, &[AddressRange::parse("10.96.0.0/16").unwrap()]).unwrap();
        service["spec"].clone()
    }

    #[test]
    fn defaults_to_single_stack() {
        let spec = defaulted(json!({"type": "ClusterIP", "selector": {"a": "b"}}));
        assert_eq!((&spec["ipFamilies"], &spec["ipFamilyPolicy"]), (&json!(["IPv4"]), &json!(SINGLE_STACK)));
    }

    #[test]
    fn headless_without_selector_gets_both_families() {
        let spec = defaulted(json!({"type": "ClusterIP", "clusterIP": "None", "clusterIPs": ["None"]}));
        assert_eq!(
            (&spec["ipFamilies"], &spec["ipFamilyPolicy"]),
            (&json!(["IPv4", "IPv6"]), &json!(REQUIRE_DUAL_STACK))
        );
    }

    #[test]
    fn rejects_unconfigured_family() {
        let mut service = json!({"metadata": {"name": "web"}, "spec": {"type": "ClusterIP", "ipFamilies": ["IPv6"]}});
        let error = init_ip_families(&mut service, None, &[AddressRange::parse("10.96.0.0/16").unwrap()]).unwrap_err();
        assert_eq!(
            error.message,
            "Service \"web\" is invalid: spec.ipFamilies[0]: Invalid value: \"IPv6\": not configured on this cluster"
        );
    }
}
