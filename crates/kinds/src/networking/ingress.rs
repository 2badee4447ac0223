//! Ingress (v1 of networking.k8s.io).

use crate::check::JsonField;
use crate::core::load_balancer;
use crate::ip;
use std::collections::BTreeSet;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::meta;
use trireme_machinery::names;
use trireme_machinery::path::Path;

use serde_json::Value;

use crate::definition::Definition;
use crate::hooks::{Context, Hooks};
use crate::strategy::Strategy;
use crate::table::{AGE, NAME, TableColumn, column, literal};
use crate::{cells, json};

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("networking.k8s.io", "v1", "Ingress", "ingresses")
        .short_names(&["ing"])
        .storage_prefix("ingress")
        .tracks_generation()
        .status(Strategy::with_validation(load_balancer::validate_ingress).with_warnings(load_balancer::warnings))
        .hooks(Ingress)
}

#[derive(Debug)]
struct Ingress;

impl Hooks for Ingress {
    fn table(&self) -> &'static [TableColumn] {
        TABLE
    }

    fn validate(&self, obj: &Value, _: &Context<'_>) -> ErrorList {
        let mut errors = ErrorList::new();
        validate(obj, &mut errors);
        let class = JsonField::field(obj, "spec").get("ingressClassName");
        if let (Some(annotation), Some(class)) = (meta::annotation(obj, CLASS_ANNOTATION), class.value.as_str())
            && annotation != class
        {
            let path = Path::new("annotations").child(CLASS_ANNOTATION);
            errors.push(field::invalid(&path, annotation, "must match `ingressClassName` when both are specified"));
        }
        errors
    }

    fn validate_update(&self, new: &Value, _: &Value, _: &Context<'_>) -> ErrorList {
        let mut errors = ErrorList::new();
        validate(new, &mut errors);
        errors
    }

    fn warnings(&self, ingress: &Value, old: Option<&Value>, _: &Context<'_>) -> Vec<String> {
        let by_annotation =
            meta::annotation(ingress, CLASS_ANNOTATION).is_some() && ingress["spec"]["ingressClassName"].is_null();
        let warning =
            || format!("annotation {CLASS_ANNOTATION:?} is deprecated, please use 'spec.ingressClassName' instead");
        Vec::from_iter((old.is_none() && by_annotation).then(warning))
    }
}

/// The columns of `kubectl get`.
static TABLE: &[TableColumn] = &[
    NAME,
    column(
        "Class",
        "string",
        literal("The name of the IngressClass resource that should be used for additional configuration"),
        |o, _| cells::text_or(o, "spec.ingressClassName", "<none>"),
    ),
    column(
        "Hosts",
        "string",
        literal("Hosts that incoming requests are matched against before the ingress rule"),
        |o, _| hosts(o).into(),
    ),
    column(
        "Address",
        "string",
        literal("Address is a list containing ingress points for the load-balancer"),
        |o, _| address(o).into(),
    ),
    column("Ports", "string", literal("Ports of TLS configurations that open"), |o, _| {
        if json::list(o, "spec.tls").is_empty() { "80".into() } else { "80, 443".into() }
    }),
    AGE,
];

fn hosts(ingress: &Value) -> String {
    let rules = json::list(ingress, "spec.rules");
    let hosts: Vec<&str> = rules.iter().filter_map(|r| r["host"].as_str()).filter(|h| !h.is_empty()).take(3).collect();
    if hosts.is_empty() {
        "*".to_owned()
    } else if hosts.len() == 3 && rules.len() > 3 {
        format!("{} + {} more...", hosts.join(","), rules.len() - 3)
    } else {
        hosts.join(",")
    }
}

fn address(ingress: &Value) -> String {
    let addresses: BTreeSet<&str> = json::list(ingress, "status.loadBalancer.ingress")
        .iter()
        .filter_map(|i| i["ip"].as_str().or(i["hostname"].as_str()))
        .filter(|address| !address.is_empty())
        .collect();
    addresses.into_iter().collect::<Vec<_>>().join(",")
}

const CLASS_ANNOTATION: &str = "kubernetes.io/ingress.class";
const NOT_AN_ADDRESS: &str = "must be a DNS name, not an IP address";

fn validate(obj: &Value, errors: &mut ErrorList) {
    let spec = JsonField::field(obj, "spec");
    let rules = spec.list("rules");
    match spec.get_opt("defaultBackend") {
        Some(default) => validate_backend(&default, errors),
        None if rules.is_empty() => {
            let detail = "either `defaultBackend` or `rules` must be specified";
            errors.push(field::invalid(&spec.path, spec.get("rules").value, detail));
        }
        None => {}
    }
    for rule in &rules {
        validate_host(rule, errors);
        if let Some(http) = rule.get_opt("http") {
            http.required("paths", errors);
            http.list("paths").iter().for_each(|p| validate_path(p, errors));
        }
    }
    for tls in spec.list("tls") {
        for host in tls.list("hosts") {
            host.validate_value(host_rule(host.text()), errors);
        }
        if !tls.is_empty("secretName") {
            tls.validate_name("secretName", names::is_dns1123_subdomain, errors);
        }
    }
    if spec.has("ingressClassName") {
        spec.validate_name("ingressClassName", names::is_dns1123_subdomain, errors);
    }
}

fn host_rule(host: &str) -> fn(&str) -> Vec<String> {
    if host.contains('*') { names::is_wildcard_dns1123_subdomain } else { names::is_dns1123_subdomain }
}

fn validate_host(rule: &JsonField<'_>, errors: &mut ErrorList) {
    let host = rule.str("host");
    if host.is_empty() {
        return;
    }
    if ip::parse(host).is_some() {
        rule.invalid("host", NOT_AN_ADDRESS, errors);
    }
    rule.validate_name("host", host_rule(host), errors);
}

fn validate_path(path: &JsonField<'_>, errors: &mut ErrorList) {
    let Some(path_type) = path.get_opt("pathType") else {
        errors.push(field::required(&path.path.child("pathType"), "pathType must be specified"));
        return;
    };
    let text = path.str("path");
    match path_type.text() {
        "Exact" | "Prefix" => {
            if !text.starts_with('/') {
                errors.push(field::invalid(&path.path.child("path"), text, "must be an absolute path"));
            }
            for sequence in ["//", "/./", "/../", "%2f", "%2F"].iter().filter(|s| text.contains(**s)) {
                path.invalid("path", format!("must not contain '{sequence}'"), errors);
            }
            for suffix in ["/..", "/."].iter().filter(|s| text.ends_with(**s)) {
                path.invalid("path", format!("cannot end with '{suffix}'"), errors);
            }
        }
        "ImplementationSpecific" => {
            if !text.is_empty() && !text.starts_with('/') {
                path.invalid("path", "must be an absolute path", errors);
            }
        }
        other => {
            let supported = ["Exact", "ImplementationSpecific", "Prefix"];
            errors.push(field::not_supported(&path_type.path, other, supported));
        }
    }
    validate_backend(&path.get("backend"), errors);
}

fn validate_backend(backend: &JsonField<'_>, errors: &mut ErrorList) {
    let mut reject = |detail: &str| errors.push(field::invalid(&backend.path, "", detail));
    match (backend.get_opt("resource"), backend.get_opt("service")) {
        (Some(_), Some(_)) => reject("cannot set both resource and service backends"),
        (Some(resource), None) => validate_object_reference(&resource, errors),
        (None, Some(service)) => {
            service.required_name("name", names::is_dns1123_label, errors);
            let port = service.get("port");
            match (!port.is_empty("name"), !port.is_empty("number")) {
                (true, true) => {
                    errors.push(field::invalid(&backend.path, "", "cannot set both port name & port number"))
                }
                (true, false) => port.validate_name("name", names::is_port_name, errors),
                (false, true) => port.validate_port("number", errors),
                (false, false) => errors.push(field::required(&backend.path, "port name or number is required")),
            }
        }
        (None, None) => reject("resource or service backend is required"),
    }
}

/// Validates a reference to an object by group, kind and name.
pub(super) fn validate_object_reference(reference: &JsonField<'_>, errors: &mut ErrorList) {
    if reference.has("apiGroup") {
        reference.validate_name("apiGroup", names::is_dns1123_subdomain, errors);
    }
    reference.required_name("kind", names::is_path_segment, errors);
    reference.required_name("name", names::is_path_segment, errors);
}
