//! Endpoints (v1).

use crate::check::JsonField;
use crate::ip;
use serde_json::Value;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::names;

use crate::definition::Definition;
use crate::table::{AGE, NAME, TableColumn, column, field};
use crate::{cells, json};

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("", "v1", "Endpoints", "endpoints")
        .short_names(&["ep"])
        .deprecated("v1 Endpoints is deprecated in v1.33+; use discovery.k8s.io/v1 EndpointSlice")
        .storage_prefix("services/endpoints")
        .create_on_update()
        .table(TABLE)
        .validator(validate)
        .update_validator(validate_update)
        .warn(warnings)
}

/// The columns of `kubectl get`.
static TABLE: &[TableColumn] = &[
    NAME,
    column("Endpoints", "string", field("core.v1.Endpoints", "subsets"), |o, _| format_endpoints(o).into()),
    AGE,
];

fn format_endpoints(endpoints: &Value) -> String {
    let mut entries = Vec::new();
    for subset in json::list(endpoints, "subsets") {
        let addresses = json::list(subset, "addresses");
        let ports = json::list(subset, "ports");
        if ports.is_empty() {
            entries.extend(addresses.iter().map(|a| json::str(a, "ip").to_owned()));
        }
        for port in ports {
            entries.extend(addresses.iter().map(|a| match json::str(a, "ip") {
                ip if ip.contains(':') => format!("[{ip}]:{}", json::int(port, "port")),
                ip => format!("{ip}:{}", json::int(port, "port")),
            }));
        }
    }
    cells::truncated_list(&entries, 3, if json::list(endpoints, "subsets").is_empty() { "<none>" } else { "" })
}

fn validate(endpoints: &Value, errors: &mut ErrorList) {
    for subset in JsonField::root(endpoints).list("subsets") {
        if subset.is_empty("addresses") && subset.is_empty("notReadyAddresses") {
            errors.push(field::required(&subset.path, "must specify `addresses` or `notReadyAddresses`"));
        }
        for address in ["addresses", "notReadyAddresses"].iter().flat_map(|list| subset.list(list)) {
            let path = address.path.child("ip");
            errors.extend(ip::validate_address(&path, address.str("ip")));
            if !address.is_empty("hostname") {
                address.validate_name("hostname", names::is_dns1123_label, errors);
            }
            if address.has("nodeName") {
                address.validate_name("nodeName", names::is_dns1123_subdomain, errors);
            }
            super::service_validate::validate_endpoint_ip(address.str("ip"), &path, errors);
        }
        let ports = subset.list("ports");
        for port in &ports {
            if ports.len() > 1 {
                port.required("name", errors);
            }
            if !port.is_empty("name") {
                port.validate_name("name", names::is_dns1123_label, errors);
            }
            port.validate_port("port", errors);
            port.required_one_of("protocol", &["SCTP", "TCP", "UDP"], errors);
            if port.has("appProtocol") {
                port.validate_name("appProtocol", names::is_qualified_name, errors);
            }
        }
    }
}

/// Unchanged subsets are not validated again.
fn validate_update(new: &Value, old: &Value, errors: &mut ErrorList) {
    if new["subsets"] != old["subsets"] {
        validate(new, errors);
    }
}

/// Warns about addresses that are not in canonical form. The controller writes none.
fn warnings(endpoints: &Value) -> Vec<String> {
    if endpoints["metadata"]["labels"]["endpoints.kubernetes.io/managed-by"] == "endpoint-controller" {
        return Vec::new();
    }
    let subsets = JsonField::root(endpoints).list("subsets");
    let addresses = subsets.iter().flat_map(|subset| [subset.list("addresses"), subset.list("notReadyAddresses")]);
    addresses.flatten().filter_map(|address| ip::address_warning(&address.get("ip"))).collect()
}
