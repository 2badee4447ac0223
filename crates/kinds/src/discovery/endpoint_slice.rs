//! EndpointSlice (v1 of discovery.k8s.io).

use crate::check::JsonField;
use crate::core::validate_endpoint_ip;
use crate::declarative::validate_immutable;
use crate::ip;
use crate::metadata;
use serde_json::Value;
use std::collections::HashSet;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::names;
use trireme_machinery::path::Path;

use crate::definition::Definition;
use crate::hooks::{Context, Hooks};
use crate::table::{AGE, NAME, TableColumn, column, field};
use crate::{cells, json};

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("discovery.k8s.io", "v1", "EndpointSlice", "endpointslices")
        .tracks_generation()
        .hooks(EndpointSlice)
}

#[derive(Debug)]
struct EndpointSlice;

impl Hooks for EndpointSlice {
    fn prepare_create(&self, slice: &mut Value, _: &Context<'_>) {
        drop_topology(slice);
    }

    fn prepare_update(&self, new: &mut Value, old: &Value, _: &Context<'_>) {
        if new["endpoints"] != old["endpoints"] {
            drop_topology(new);
        }
    }

    fn table(&self) -> &'static [TableColumn] {
        TABLE
    }

    fn bumps_generation(&self, new: &Value, old: &Value) -> bool {
        let content = |slice: &Value| ["addressType", "endpoints", "ports"].map(|key| slice[key].clone());
        content(new) != content(old) || new["metadata"]["labels"] != old["metadata"]["labels"]
    }

    fn validate(&self, obj: &Value, _: &Context<'_>) -> ErrorList {
        let mut errors = ErrorList::new();
        validate(obj, &mut errors);
        errors
    }

    fn validate_update(&self, new: &Value, old: &Value, ctx: &Context<'_>) -> ErrorList {
        let mut errors = self.validate(new, ctx);
        // Unchanged endpoints are not validated again.
        if new["endpoints"] == old["endpoints"] {
            errors.retain(|error| !error.field.starts_with("endpoints"));
        }
        let (new, old) = (JsonField::root(new), JsonField::root(old));
        validate_immutable(&new, &old, "addressType", &mut errors);
        errors
    }

    fn warnings(&self, slice: &Value, old: Option<&Value>, _: &Context<'_>) -> Vec<String> {
        let is_deprecated = old.is_none() && slice["addressType"] == "FQDN";
        Vec::from_iter(is_deprecated.then(|| "spec.addressType: FQDN endpoints are deprecated".to_owned()))
    }
}

/// v1 has a field for the beta versions' topology, but ignores writes to it.
fn drop_topology(slice: &mut Value) {
    for endpoint in slice.get_mut("endpoints").and_then(Value::as_array_mut).into_iter().flatten() {
        if let Some(endpoint) = endpoint.as_object_mut() {
            endpoint.remove("deprecatedTopology");
        }
    }
}

/// The columns of `kubectl get`.
static TABLE: &[TableColumn] = &[
    NAME,
    column("AddressType", "string", field("discovery.v1.EndpointSlice", "addressType"), |o, _| {
        cells::text(o, "addressType")
    }),
    column("Ports", "string", field("discovery.v1.EndpointSlice", "ports"), |o, _| ports(o).into()),
    column("Endpoints", "string", field("discovery.v1.EndpointSlice", "endpoints"), |o, _| addresses(o).into()),
    AGE,
];

fn ports(slice: &Value) -> String {
    let ports: Vec<String> = json::list(slice, "ports")
        .iter()
        .map(|port| match (port["port"].as_i64(), port["name"].as_str()) {
            (Some(number), _) => number.to_string(),
            (None, Some(name)) => name.to_owned(),
            (None, None) => "*".to_owned(),
        })
        .collect();
    summarize(&ports)
}

fn addresses(slice: &Value) -> String {
    let addresses: Vec<String> = json::list(slice, "endpoints")
        .iter()
        .flat_map(|e| json::list(e, "addresses"))
        .filter_map(Value::as_str)
        .map(str::to_owned)
        .collect();
    summarize(&addresses)
}

fn summarize(texts: &[String]) -> String {
    let text = cells::truncated_list(texts, 3, "");
    if text.is_empty() { "<unset>".to_owned() } else { text }
}

const MAX_PORTS: usize = 20_000;
const MAX_ENDPOINTS: usize = 1000;
const MAX_ADDRESSES: usize = 100;
const MAX_TOPOLOGY_LABELS: usize = 16;
const MAX_HINTS: usize = 8;

fn validate(obj: &Value, errors: &mut ErrorList) {
    let root = JsonField::root(obj);
    root.required_one_of("addressType", &["FQDN", "IPv4", "IPv6"], errors);
    validate_ports(&root, errors);
    let endpoints = root.list("endpoints");
    if endpoints.len() > MAX_ENDPOINTS {
        errors.push(field::too_many(&root.path.child("endpoints"), endpoints.len(), MAX_ENDPOINTS));
        return;
    }
    for endpoint in endpoints {
        validate_endpoint(&endpoint, root.str("addressType"), errors);
    }
}

fn validate_ports(root: &JsonField<'_>, errors: &mut ErrorList) {
    let ports = root.list("ports");
    if ports.len() > MAX_PORTS {
        errors.push(field::too_many(&root.path.child("ports"), ports.len(), MAX_PORTS));
        return;
    }
    let mut seen = HashSet::new();
    for port in ports {
        let name = port.str("name");
        if !name.is_empty() {
            port.validate_name("name", names::is_dns1123_label, errors);
        }
        if !seen.insert(name) {
            errors.push(field::duplicate(&port.path.child("name"), name));
        }
        if port.has("protocol") {
            port.one_of("protocol", &["SCTP", "TCP", "UDP"], errors);
        } else {
            errors.push(field::required(&port.path.child("protocol"), ""));
        }
        if port.has("appProtocol") {
            port.validate_name("appProtocol", names::is_qualified_name, errors);
        }
    }
}

fn validate_endpoint(endpoint: &JsonField<'_>, address_type: &str, errors: &mut ErrorList) {
    let list = endpoint.get("addresses");
    endpoint.required("addresses", errors);
    let addresses = list.items();
    if addresses.len() > MAX_ADDRESSES {
        errors.push(field::too_many(&list.path, addresses.len(), MAX_ADDRESSES));
    }
    for address in addresses {
        let text = address.text();
        let ip_errors = match address_type {
            "IPv4" => ip::validate_address(&address.path, text),
            "IPv6" => ip::validate_canonical_address(&address.path, text),
            "FQDN" => {
                errors.extend(validate_domain_name(&address.path, text));
                continue;
            }
            _ => continue,
        };
        if !ip_errors.is_empty() {
            errors.extend(ip_errors);
            continue;
        }
        if (address_type == "IPv6") != text.contains(':') {
            errors.push(field::invalid(&list.path, text, format!("must be an {address_type} address")));
        }
        validate_endpoint_ip(text, &address.path, errors);
    }
    if endpoint.has("nodeName") {
        endpoint.validate_name("nodeName", names::is_dns1123_subdomain, errors);
    }
    let topology = endpoint.get("deprecatedTopology");
    let label_count = endpoint.entries("deprecatedTopology").len();
    if label_count > MAX_TOPOLOGY_LABELS {
        errors.push(field::too_many(&topology.path, label_count, MAX_TOPOLOGY_LABELS));
    }
    errors.extend(metadata::labels(topology.value, &topology.path));
    if endpoint.has("hostname") {
        endpoint.validate_name("hostname", names::is_dns1123_label, errors);
    }
    let hints = endpoint.get("hints");
    for (key, rule) in
        [("forZones", names::is_label_value as fn(&str) -> Vec<String>), ("forNodes", names::is_dns1123_subdomain)]
    {
        let entries = hints.list(key);
        if entries.len() > MAX_HINTS {
            errors.push(field::too_many(&hints.path.child(key), entries.len(), MAX_HINTS));
            return;
        }
        let mut seen = Vec::new();
        for hint in entries {
            let name = hint.str("name");
            if seen.contains(&name) {
                errors.push(field::duplicate(&hint.path.child("name"), name));
            }
            seen.push(name);
            hint.validate_name("name", rule, errors);
        }
    }
}

fn validate_domain_name(path: &Path, name: &str) -> ErrorList {
    if name.is_empty() {
        return vec![field::required(path, "")];
    }
    let name = name.strip_suffix('.').unwrap_or(name);
    let messages = names::is_dns1123_subdomain(name);
    if !messages.is_empty() {
        return vec![field::invalid(path, name, messages.join(","))];
    }
    if !name.contains('.') {
        return vec![field::invalid(path, name, "should be a domain with at least two segments separated by dots")];
    }
    for label in name.split('.') {
        let messages = names::is_dns1123_label(label);
        if !messages.is_empty() {
            return vec![field::invalid(path, label, messages.join(","))];
        }
    }
    ErrorList::new()
}
