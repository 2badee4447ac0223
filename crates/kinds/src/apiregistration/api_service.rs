//! APIService (v1 of apiregistration.k8s.io).

use crate::admissionregistration::validate::service_port;
use crate::check::JsonField;
use crate::definition::Definition;
use crate::hooks::{Context, Hooks};
use crate::json;
use crate::rules::NameRule;
use crate::strategy::Strategy;
use crate::table::{AGE, NAME, TableColumn, column, literal};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::names;

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("apiregistration.k8s.io", "v1", "APIService", "apiservices")
        .allow_any_finalizer()
        .name_rule(NameRule::PathSegment)
        .cluster_scoped()
        .category("api-extensions")
        .storage_prefix("apiregistration.k8s.io/apiservices")
        .status(Strategy::with_validation(validate_status).resets(&["metadata"]))
        .requires_resource_version()
        .hooks(ApiService)
}

/// The columns of `kubectl get`.
static TABLE: &[TableColumn] = &[
    NAME,
    column("Service", "string", literal("The reference to the service that hosts this API endpoint."), |o, _| {
        service(o)
    }),
    column("Available", "string", literal("Whether this service is available."), |o, _| availability(o)),
    AGE,
];

fn service(api_service: &Value) -> Value {
    match json::at(api_service, "spec.service") {
        Value::Null => "Local".into(),
        service => format!("{}/{}", json::str(service, "namespace"), json::str(service, "name")).into(),
    }
}

fn availability(api_service: &Value) -> Value {
    let conditions = json::list(api_service, "status.conditions");
    let Some(condition) = conditions.iter().find(|c| c["type"] == "Available") else { return "Unknown".into() };
    match (json::str(condition, "status"), json::str(condition, "reason")) {
        (status @ "True", _) | (status, "") => status.into(),
        (status, reason) => format!("{status} ({reason})").into(),
    }
}

#[derive(Debug)]
struct ApiService;

impl Hooks for ApiService {
    fn table(&self) -> &'static [TableColumn] {
        TABLE
    }

    fn validate(&self, obj: &Value, _: &Context<'_>) -> ErrorList {
        let mut errors = ErrorList::new();
        validate(obj, &mut errors);
        errors
    }

    fn prepare_create(&self, service: &mut Value, ctx: &Context<'_>) {
        // A locally served APIService is available from the start.
        if json::at(service, "spec.service").is_null() {
            service["status"]["conditions"] = json!([{
                "type": "Available",
                "status": "True",
                "lastTransitionTime": trireme_machinery::time::format(ctx.now),
                "reason": "Local",
                "message": "Local APIServices are always available",
            }]);
        }
    }
}

const MAX_GROUP_PRIORITY: i64 = 20_000;
const MAX_VERSION_PRIORITY: i64 = 1000;

fn validate(obj: &Value, errors: &mut ErrorList) {
    let spec = JsonField::field(obj, "spec");
    let (group, version) = (spec.str("group"), spec.str("version"));
    let metadata = JsonField::field(obj, "metadata");
    for key in ["generateName", "name"] {
        let (name, expected) = (metadata.str(key), format!("{version}.{group}"));
        if !name.is_empty() && names::is_path_segment(name).is_empty() && name != expected {
            metadata.invalid(key, format!("must be `spec.version+\".\"+spec.group`: {expected:?}"), errors);
        }
    }
    if group.is_empty() {
        if version != "v1" {
            spec.required_with_detail("group", "only v1 may have an empty group and it better be legacy kube", errors);
        }
    } else {
        spec.validate_name("group", names::is_dns1123_subdomain, errors);
    }
    spec.validate_name("version", names::is_dns1035_label, errors);
    for (key, max) in [("groupPriorityMinimum", MAX_GROUP_PRIORITY), ("versionPriority", MAX_VERSION_PRIORITY)] {
        let priority = spec.int(key);
        if !(1..=max).contains(&priority) {
            let detail = format!("must be positive and less than {max}");
            errors.push(field::invalid(&spec.path.child(key), &priority, detail));
        }
    }
    let Some(service) = spec.get_opt("service") else {
        if !spec.is_empty("caBundle") {
            let size = STANDARD.decode(spec.str("caBundle")).map_or(0, |bytes| bytes.len());
            let detail = "local APIServices may not have a caBundle";
            errors.push(field::invalid(&spec.path.child("caBundle"), &format!("{size} bytes"), detail));
        }
        if spec.is_true("insecureSkipTLSVerify") {
            let detail = "local APIServices may not have insecureSkipTLSVerify";
            spec.invalid("insecureSkipTLSVerify", detail, errors);
        }
        return;
    };
    service.required("namespace", errors);
    service.required("name", errors);
    service_port(&service, errors);
    if spec.is_true("insecureSkipTLSVerify") && !spec.is_empty("caBundle") {
        spec.invalid("insecureSkipTLSVerify", "may not be true if caBundle is present", errors);
    }
}

fn validate_status(new: &Value, _: &Value, errors: &mut ErrorList) {
    for condition in JsonField::field(new, "status").list("conditions") {
        condition.one_of_even_if_empty("status", &["True", "False", "Unknown"], errors);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_shows_the_service_and_its_availability() {
        let names: Vec<_> = ApiService.columns().into_iter().map(|column| column.name).collect();
        assert_eq!(names, ["Name", "Service", "Available", "Age"]);
        let remote = json!({
            "spec": {"service": {"namespace": "kube-system", "name": "metrics"}},
            "status": {"conditions": [{"type": "Available", "status": "False", "reason": "MissingEndpoints"}]},
        });
        assert_eq!([service(&remote), availability(&remote)], ["kube-system/metrics", "False (MissingEndpoints)"]);
        assert_eq!([service(&json!({})), availability(&json!({}))], ["Local", "Unknown"]);
    }
}
