//! Service (v1).

use std::collections::BTreeSet;
use trireme_machinery::field::ErrorList;

use serde_json::{Value, json};

use crate::defaults::{Object, ensure_object, items_mut, object_mut, set_if_absent, set_if_empty, text};
use crate::definition::Definition;
use crate::hooks::{Context, Hooks};
use crate::rules::NameRule;
use crate::strategy::Strategy;
use crate::table::{AGE, NAME, TableColumn, column, field, wide};
use crate::{cells, json};

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("", "v1", "Service", "services")
        .returns_deleted_object()
        .short_names(&["svc"])
        .category("all")
        .storage_prefix("services/specs")
        .group_subresource("proxy", "ServiceProxyOptions", &["create", "delete", "get", "patch", "update"])
        .status(
            Strategy::with_validation(super::load_balancer::validate_service)
                .with_warnings(super::load_balancer::warnings),
        )
        .create_on_update()
        .name_rule(NameRule::Label)
        .hooks(Service)
}

#[derive(Debug)]
struct Service;

impl Hooks for Service {
    fn table(&self) -> &'static [TableColumn] {
        TABLE
    }

    fn selectable_field_names(&self) -> Vec<&str> {
        vec!["spec.clusterIP", "spec.type"]
    }

    fn prepare_update(&self, new: &mut Value, old: &Value, _: &Context<'_>) {
        super::service_update::drop_type_dependent_fields(new, old);
    }

    fn warnings(&self, service: &Value, old: Option<&Value>, _: &Context<'_>) -> Vec<String> {
        let _ = old;
        super::service_warnings::for_service(service)
    }

    fn settle_stored(&self, service: &mut Value) {
        // Fields that an ExternalName Service does not use are hidden, even if they were set.
        if json::str(service, "spec.type") == "ExternalName"
            && let Some(spec) = service["spec"].as_object_mut()
        {
            spec.remove("internalTrafficPolicy");
        }
    }

    fn validate(&self, service: &Value, _: &Context<'_>) -> ErrorList {
        let mut errors = ErrorList::new();
        super::service_validate::validate(service, &mut errors);
        errors
    }

    fn validate_update(&self, new: &Value, old: &Value, ctx: &Context<'_>) -> ErrorList {
        let mut errors = self.validate(new, ctx);
        super::service_validate::validate_update(new, old, &mut errors);
        errors
    }
}

/// The columns of `kubectl get`.
static TABLE: &[TableColumn] = &[
    NAME,
    column("Type", "string", field("core.v1.ServiceSpec", "type"), |o, _| cells::text(o, "spec.type")),
    column("Cluster-IP", "string", field("core.v1.ServiceSpec", "clusterIP"), |o, _| {
        json::list(o, "spec.clusterIPs").first().cloned().unwrap_or_else(|| "<none>".into())
    }),
    column("External-IP", "string", field("core.v1.ServiceSpec", "externalIPs"), |o, _| external_ip(o).into()),
    column("Port(s)", "string", field("core.v1.ServiceSpec", "ports"), |o, _| ports(o).into()),
    AGE,
    wide("Selector", "string", field("core.v1.ServiceSpec", "selector"), |o, _| cells::labels(o, "spec.selector")),
];

fn external_ip(service: &Value) -> String {
    let external: Vec<&str> = json::list(service, "spec.externalIPs").iter().filter_map(Value::as_str).collect();
    match json::str(service, "spec.type") {
        "ClusterIP" | "NodePort" if external.is_empty() => "<none>".to_owned(),
        "ClusterIP" | "NodePort" => external.join(","),
        "LoadBalancer" => {
            let balancer: BTreeSet<&str> = json::list(service, "status.loadBalancer.ingress")
                .iter()
                .filter_map(|i| i["ip"].as_str().or(i["hostname"].as_str()))
                .filter(|address| !address.is_empty())
                .collect();
            let addresses: Vec<&str> = balancer.into_iter().chain(external).collect();
            if addresses.is_empty() { "<pending>".to_owned() } else { addresses.join(",") }
        }
        "ExternalName" => json::str(service, "spec.externalName").to_owned(),
        _ => "<unknown>".to_owned(),
    }
}

fn ports(service: &Value) -> String {
    let ports: Vec<String> = json::list(service, "spec.ports")
        .iter()
        .map(|port| {
            let (number, protocol) = (json::int(port, "port"), json::str(port, "protocol"));
            match json::int(port, "nodePort") {
                node_port if node_port > 0 => format!("{number}:{node_port}/{protocol}"),
                _ => format!("{number}/{protocol}"),
            }
        })
        .collect();
    if ports.is_empty() { "<none>".to_owned() } else { ports.join(",") }
}

/// Applies a Service's defaults.
pub(crate) fn defaults(service: &mut Object) {
    let Some(spec) = ensure_object(service, "spec") else { return };
    set_if_empty(spec, "sessionAffinity", "None");
    match text(spec, "sessionAffinity") {
        "None" => {
            spec.remove("sessionAffinityConfig");
        }
        "ClientIP" => {
            let has_timeout =
                spec.get("sessionAffinityConfig").is_some_and(|c| !c["clientIP"]["timeoutSeconds"].is_null());
            if !has_timeout {
                spec.insert("sessionAffinityConfig".to_owned(), json!({"clientIP": {"timeoutSeconds": 10800}}));
            }
        }
        _ => {}
    }
    set_if_empty(spec, "type", "ClusterIP");
    for port in items_mut(spec, "ports") {
        set_if_empty(port, "protocol", "TCP");
        if let Some(number) = port.get("port").cloned() {
            set_if_empty(port, "targetPort", number);
        }
    }
    let ty = text(spec, "type").to_owned();
    let external_ips = spec.get("externalIPs").and_then(Value::as_array).is_some_and(|ips| !ips.is_empty());
    let external = matches!(ty.as_str(), "NodePort" | "LoadBalancer") || (ty == "ClusterIP" && external_ips);
    if external {
        set_if_empty(spec, "externalTrafficPolicy", "Cluster");
    }
    if matches!(ty.as_str(), "NodePort" | "LoadBalancer" | "ClusterIP") {
        set_if_absent(spec, "internalTrafficPolicy", "Cluster");
    }
    if ty == "LoadBalancer" {
        set_if_absent(spec, "allocateLoadBalancerNodePorts", true);
        if let Some(balancer) = object_mut(service, "status").and_then(|s| object_mut(s, "loadBalancer")) {
            for ingress in items_mut(balancer, "ingress") {
                if !text(ingress, "ip").is_empty() {
                    set_if_absent(ingress, "ipMode", "VIP");
                }
            }
        }
    }
}
