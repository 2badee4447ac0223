//! NetworkPolicy (v1 of networking.k8s.io).

use crate::cells;
use crate::check::JsonField;
use crate::definition::Definition;
use crate::ip;
use crate::table::{AGE, NAME, TableColumn, column, field};
use serde_json::Value;
use trireme_machinery::cidr;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::names;

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("networking.k8s.io", "v1", "NetworkPolicy", "networkpolicies")
        .short_names(&["netpol"])
        .tracks_generation()
        .table(TABLE)
        .validator(validate)
        .update_validator(validate_update)
        .warn(|policy| cidrs(policy).iter().flat_map(ip::cidr_warnings).collect())
}

/// The columns of `kubectl get`.
static TABLE: &[TableColumn] = &[
    NAME,
    column("Pod-Selector", "string", field("networking.v1.NetworkPolicySpec", "podSelector"), |o, _| {
        cells::selector(o, "spec.podSelector")
    }),
    AGE,
];

fn validate(obj: &Value, errors: &mut ErrorList) {
    let spec = JsonField::field(obj, "spec");
    spec.validate_selector("podSelector", errors);
    for (rules, peers) in [("ingress", "from"), ("egress", "to")] {
        for rule in spec.list(rules) {
            rule.list("ports").iter().for_each(|p| validate_port(p, errors));
            rule.list(peers).iter().for_each(|p| validate_peer(p, errors));
        }
    }
    let types = spec.list("policyTypes");
    if types.len() > 2 {
        spec.invalid("policyTypes", "may not specify more than two policyTypes", errors);
        return;
    }
    for policy_type in types.iter().filter(|t| !matches!(t.text(), "Ingress" | "Egress")) {
        errors.push(field::not_supported(&policy_type.path, policy_type.text(), ["Ingress", "Egress"]));
    }
}

fn validate_update(new: &Value, old: &Value, errors: &mut ErrorList) {
    validate(new, errors);
    ip::allow_existing_legacy_forms(cidrs(old).iter().map(JsonField::text), errors);
}

/// All CIDRs in a policy.
fn cidrs(policy: &Value) -> Vec<JsonField<'_>> {
    let mut ranges = Vec::new();
    for (rules, peers) in [("ingress", "from"), ("egress", "to")] {
        for peer in JsonField::field(policy, "spec").list(rules).iter().flat_map(|rule| rule.list(peers)) {
            let block = peer.get("ipBlock");
            ranges.extend(block.get_opt("cidr").into_iter().chain(block.list("except")));
        }
    }
    ranges
}

fn validate_port(port: &JsonField<'_>, errors: &mut ErrorList) {
    port.one_of("protocol", &["TCP", "UDP", "SCTP"], errors);
    let (number, end) = (port.get("port"), port.opt_int("endPort"));
    if let Some(first) = number.value.as_i64() {
        port.validate_port("port", errors);
        if let Some(end) = end {
            if end < first {
                port.invalid("endPort", "must be greater than or equal to `port`", errors);
            }
            port.validate_port("endPort", errors);
        }
        return;
    }
    let is_named_port = port.has("port");
    if end.is_some() {
        let detail = if is_named_port {
            "may not be specified when `port` is non-numeric"
        } else {
            "may not be specified when `port` is not specified"
        };
        port.invalid("endPort", detail, errors);
    }
    if is_named_port {
        number.validate_value(names::is_port_name, errors);
    }
}

fn validate_peer(peer: &JsonField<'_>, errors: &mut ErrorList) {
    let count = ["podSelector", "namespaceSelector", "ipBlock"].iter().filter(|key| peer.has(key)).count();
    for key in ["podSelector", "namespaceSelector"] {
        if peer.has(key) {
            peer.validate_selector(key, errors);
        }
    }
    if let Some(block) = peer.get_opt("ipBlock") {
        validate_ip_block(&block, errors);
    }
    if count == 0 {
        errors.push(field::required(&peer.path, "must specify a peer"));
    } else if count > 1 && peer.has("ipBlock") {
        errors.push(field::forbidden(&peer.path, "may not specify both ipBlock and another peer"));
    }
}

fn validate_ip_block(block: &JsonField<'_>, errors: &mut ErrorList) {
    if !block.required("cidr", errors) {
        return;
    }
    let range = block.get("cidr");
    errors.extend(ip::validate_cidr(&range.path, range.text()));
    let Some((outer, bits)) = ip::parse_cidr(range.text()) else { return };
    for except in block.list("except") {
        errors.extend(ip::validate_cidr(&except.path, except.text()));
        let Some((inner, inner_bits)) = ip::parse_cidr(except.text()) else { continue };
        let is_subset = inner.is_ipv4() == outer.is_ipv4() && cidr::network(inner, bits) == cidr::network(outer, bits);
        if !is_subset || bits >= inner_bits {
            errors.push(field::invalid(&except.path, except.text(), "must be a strict subset of `cidr`"));
        }
    }
}
