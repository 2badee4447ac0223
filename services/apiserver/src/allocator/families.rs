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

const SINGLE: &str = "SingleStack";
const REQUIRE: &str = "RequireDualStack";
const PREFER: &str = "PreferDualStack";

/// The IP families of a Service.
pub(super) fn of(service: &Value) -> Vec<String> {
    tree::texts(service, &["spec", "ipFamilies"])
}

fn policy(service: &Value) -> &str {
    service["spec"]["ipFamilyPolicy"].as_str().unwrap_or_default()
}

fn other(family: &str) -> &'static str {
    if family == "IPv4" { "IPv6" } else { "IPv4" }
}

fn has_selector(service: &Value) -> bool {
    service["spec"]["selector"].as_object().is_some_and(|selector| !selector.is_empty())
}

/// Fills in the IP families and family policy, and rejects values that conflict with the cluster or the Service's own
/// addresses.
pub(super) fn settle(service: &mut Value, old: Option<&Value>, ranges: &[AddressRange]) -> Result<(), Status> {
    if !has_cluster_ip(service) || old.is_some_and(|old| prefers_as_before(service, old)) {
        return Ok(());
    }
    let selectorless = service["spec"]["clusterIP"] == "None" && !has_selector(service);
    if policy(service).is_empty() {
        let before = old.map(policy).unwrap_or_default().to_owned();
        let default = if selectorless { REQUIRE } else { SINGLE };
        service["spec"]["ipFamilyPolicy"] = json!(if before.is_empty() { default } else { &before });
    }
    // Malformed addresses and families are left for validation to reject.
    if !well_formed(service) {
        return Ok(());
    }
    let mut errors = ErrorList::new();
    if let Some(old) = old {
        reduce(service, old, &mut errors);
    }
    one_stack(service, &mut errors);
    let mut families = named(service, ranges, &mut errors);
    reject(service, errors)?;
    if !selectorless {
        reject(service, unavailable(service, &families, ranges))?;
    }

    if families.is_empty() {
        families.push(ranges.first().map_or("IPv4", AddressRange::family).to_owned());
    }
    // Without a selector, endpoints may be of both families, whatever the cluster supports.
    if policy(service) != SINGLE && families.len() == 1 && (selectorless || ranges.len() == 2) {
        families.push(other(&families[0]).to_owned());
    }
    service["spec"]["ipFamilies"] = json!(families);
    Ok(())
}

/// Checks that a single-stack Service has neither two addresses nor two families.
fn one_stack(service: &Value, errors: &mut ErrorList) {
    if policy(service) != SINGLE {
        return;
    }
    for (what, count) in [("cluster IPs", cluster_ips(service).len()), ("IP families", of(service).len())] {
        if count == 2 {
            let reason = format!("must be 'RequireDualStack' or 'PreferDualStack' when multiple {what} are specified");
            errors.push(field::invalid(&Path::new("spec").child("ipFamilyPolicy"), SINGLE, reason));
        }
    }
}

/// The families that a Service specifies, followed by those of its additional addresses.
fn named(service: &Value, ranges: &[AddressRange], errors: &mut ErrorList) -> Vec<String> {
    let (mut families, ips) = (of(service), cluster_ips(service));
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
fn unavailable(service: &Value, families: &[String], ranges: &[AddressRange]) -> ErrorList {
    let mut errors = ErrorList::new();
    if policy(service) == REQUIRE && ranges.len() < 2 {
        let path = Path::new("spec").child("ipFamilyPolicy");
        errors.push(field::invalid(&path, REQUIRE, "this cluster is not configured for dual-stack services"));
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
fn prefers_as_before(new: &Value, old: &Value) -> bool {
    let same_type = new["spec"]["type"] == old["spec"]["type"];
    let old_policy = policy(old);
    same_type
        && policy(new) == PREFER
        && (old_policy.is_empty() || old_policy == PREFER)
        && cluster_ips(new) == cluster_ips(old)
        && of(new) == of(old)
}

/// On update, switching to single-stack releases the second family; any other policy must keep it.
fn reduce(service: &mut Value, old: &Value, errors: &mut ErrorList) {
    let (ips, families) = (cluster_ips(service), of(service));
    let (old_ips, old_families) = (cluster_ips(old), of(old));
    if policy(service) == SINGLE {
        if ips == old_ips && ips.len() > 1 {
            set_cluster_ips(service, &ips[..1]);
        }
        if families == old_families && families.len() > 1 {
            service["spec"]["ipFamilies"] = json!(families[..1]);
        }
        return;
    }
    let path = Path::new("spec").child("ipFamilyPolicy");
    let chosen = policy(service).to_owned();
    let mut keep = |what: &str| {
        errors.push(field::invalid(&path, &chosen, format!("must be 'SingleStack' to release the secondary {what}")));
    };
    if !ips.is_empty() && ips.len() < old_ips.len() && is_single_or_none(&ips) {
        keep("cluster IP");
    }
    if !families.is_empty() && families.len() < old_families.len() {
        keep("IP family");
    }
}

fn is_single_or_none(ips: &[String]) -> bool {
    ips.iter().all(|ip| !ip.is_empty())
}

fn well_formed(service: &Value) -> bool {
    let (ips, families) = (cluster_ips(service), of(service));
    let first = service["spec"]["clusterIP"].as_str().unwrap_or_default();
    let known = |family: &String| family == "IPv4" || family == "IPv6";
    let agree = |(ip, family): (&String, &String)| match ip.parse::<IpAddr>() {
        Ok(ip) => ip.is_ipv4() == (family == "IPv4"),
        Err(_) => ip == "None",
    };
    let policy_known = matches!(policy(service), SINGLE | PREFER | REQUIRE);
    policy_known
        && ips.len() <= 2
        && families.len() <= 2
        && ips.first().map_or("", String::as_str) == first
        && families.iter().all(known)
        && ips.iter().all(|ip| ip == "None" || ip.parse::<IpAddr>().is_ok())
        && (is_headless(service) || ips.iter().zip(&families).all(agree))
        && (families.len() < 2 || families[0] != families[1])
}

fn reject(service: &Value, errors: ErrorList) -> Result<(), Status> {
    if errors.is_empty() {
        return Ok(());
    }
    Err(Status::invalid(&GroupVersionKind::new("", "v1", "Service"), meta::name(service), errors))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settled(spec: Value) -> Value {
        let mut service = json!({"metadata": {"name": "web"}, "spec": spec});
        settle(&mut service, None, &[AddressRange::parse("10.96.0.0/16").unwrap()]).unwrap();
        service["spec"].clone()
    }

    #[test]
    fn defaults_to_single_stack() {
        let spec = settled(json!({"type": "ClusterIP", "selector": {"a": "b"}}));
        assert_eq!((&spec["ipFamilies"], &spec["ipFamilyPolicy"]), (&json!(["IPv4"]), &json!(SINGLE)));
    }

    #[test]
    fn headless_without_selector_gets_both_families() {
        let spec = settled(json!({"type": "ClusterIP", "clusterIP": "None", "clusterIPs": ["None"]}));
        assert_eq!((&spec["ipFamilies"], &spec["ipFamilyPolicy"]), (&json!(["IPv4", "IPv6"]), &json!(REQUIRE)));
    }

    #[test]
    fn a_family_must_be_configured() {
        let mut service = json!({"metadata": {"name": "web"}, "spec": {"type": "ClusterIP", "ipFamilies": ["IPv6"]}});
        let error = settle(&mut service, None, &[AddressRange::parse("10.96.0.0/16").unwrap()]).unwrap_err();
        assert_eq!(
            error.message,
            "Service \"web\" is invalid: spec.ipFamilies[0]: Invalid value: \"IPv6\": not configured on this cluster"
        );
    }
}
