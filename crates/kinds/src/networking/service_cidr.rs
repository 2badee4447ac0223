//! ServiceCIDR (v1 of networking.k8s.io).

use crate::check::{IMMUTABLE, JsonField, validate_immutable};
use crate::ip;
use serde_json::Value;
use trireme_machinery::field::{self, ErrorList};

use crate::definition::Definition;
use crate::json;
use crate::strategy::Strategy;
use crate::table::{AGE, NAME, TableColumn, column, field};

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("networking.k8s.io", "v1", "ServiceCIDR", "servicecidrs")
        .cluster_scoped()
        .status(Strategy::metadata_validation_only().resets(&["metadata"]))
        .table(TABLE)
        .validator(validate)
        .update_validator(validate_update)
}

/// The columns of `kubectl get`.
static TABLE: &[TableColumn] = &[
    NAME,
    column("CIDRs", "string", field("networking.v1.ServiceCIDRSpec", "cidrs"), |o, _| {
        json::list(o, "spec.cidrs").iter().filter_map(Value::as_str).collect::<Vec<_>>().join(",").into()
    }),
    AGE,
];

fn validate(obj: &Value, errors: &mut ErrorList) {
    let spec = JsonField::field(obj, "spec");
    let ranges = spec.list("cidrs");
    if ranges.is_empty() {
        errors.push(field::required(&spec.path.child("cidrs"), "at least one CIDR required"));
        return;
    }
    if ranges.len() > 2 {
        errors.push(field::invalid(&spec.path.child("cidrs"), spec.value, "may only hold up to 2 values"));
        return;
    }
    for range in &ranges {
        errors.extend(ip::validate_canonical_cidr(&range.path, range.text()));
    }
    let families: Vec<bool> =
        ranges.iter().filter_map(|r| ip::parse_cidr(r.text())).map(|(ip, _)| ip.is_ipv4()).collect();
    if families.len() == 2 && families[0] == families[1] {
        let detail = "may specify no more than one IP for each IP family, i.e 192.168.0.0/24 and 2001:db8::/64";
        spec.invalid("cidrs", detail, errors);
    }
}

fn validate_update(new: &Value, old: &Value, errors: &mut ErrorList) {
    let (spec, old_spec) = (JsonField::field(new, "spec"), JsonField::field(old, "spec"));
    let (cidrs, old_cidrs) = (spec.list("cidrs"), old_spec.list("cidrs"));
    if (old_cidrs.len(), cidrs.len()) == (1, 2) {
        validate(new, errors);
    } else if old_cidrs.len() != cidrs.len() {
        return validate_immutable(&spec, &old_spec, "cidrs", errors);
    }
    for (range, _) in cidrs.iter().zip(&old_cidrs).filter(|(range, previous)| range.value != previous.value) {
        errors.push(field::invalid(&range.path, range.value, IMMUTABLE));
    }
}
