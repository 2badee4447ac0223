//! IngressClass (v1 of networking.k8s.io).

use super::ingress::validate_object_reference;
use crate::check::{JsonField, validate_immutable};
use serde_json::Value;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::meta;
use trireme_machinery::names;

use crate::definition::Definition;
use crate::table::{AGE, TableColumn, column, field, literal};
use crate::{cells, json};

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("networking.k8s.io", "v1", "IngressClass", "ingressclasses")
        .cluster_scoped()
        .tracks_generation()
        .table(TABLE)
        .validator(validate)
        .update_validator(validate_update)
}

/// The columns of `kubectl get`.
static TABLE: &[TableColumn] = &[
    NAME_WITH_DEFAULT,
    column("Controller", "string", literal("Controller that is responsible for handling this class"), |o, _| {
        cells::text(o, "spec.controller")
    }),
    column("Parameters", "string", literal("A reference to a resource with additional parameters"), |o, _| {
        parameters(o).into()
    }),
    AGE,
];

/// The name, and whether it is the default class.
const NAME_WITH_DEFAULT: TableColumn =
    column("Name", "string", field("io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta", "name"), |class, _| {
        let is_default = meta::annotation(class, "ingressclass.kubernetes.io/is-default-class") == Some("true");
        format!("{}{}", meta::name(class), if is_default { " (default)" } else { "" }).into()
    })
    .with_format("name");

fn parameters(class: &Value) -> String {
    let parameters = json::at(class, "spec.parameters");
    if parameters.is_null() {
        return "<none>".to_owned();
    }
    let group = parameters["apiGroup"].as_str().map(|g| format!(".{g}")).unwrap_or_default();
    format!("{}{group}/{}", json::str(parameters, "kind"), json::str(parameters, "name"))
}

const MAX_CONTROLLER_LEN: usize = 250;

fn validate(obj: &Value, errors: &mut ErrorList) {
    let spec = JsonField::field(obj, "spec");
    let path = spec.path.child("controller");
    if spec.str("controller").len() > MAX_CONTROLLER_LEN {
        errors.push(field::too_long(&path, MAX_CONTROLLER_LEN));
    }
    errors.extend(field::domain_prefixed_path(&path, spec.str("controller")));
    let Some(parameters) = spec.get_opt("parameters") else { return };
    validate_object_reference(&parameters, errors);
    let scopes = ["Cluster", "Namespace"];
    match parameters.get_opt("scope") {
        None => errors.push(field::required(&parameters.path.child("scope"), "")),
        Some(scope) if scope.text() == "Namespace" => {
            if parameters.has("namespace") {
                parameters.validate_name("namespace", names::is_dns1123_label, errors);
            } else {
                let detail = "`parameters.scope` is set to 'Namespace'";
                errors.push(field::required(&parameters.path.child("namespace"), detail));
            }
        }
        Some(scope) if scope.text() == "Cluster" => {
            parameters.forbidden("namespace", "`parameters.scope` is set to 'Cluster'", errors);
        }
        Some(scope) => errors.push(field::not_supported(&scope.path, scope.text(), scopes)),
    }
}

fn validate_update(new: &Value, old: &Value, errors: &mut ErrorList) {
    validate_immutable(&JsonField::field(new, "spec"), &JsonField::field(old, "spec"), "controller", errors);
    validate(new, errors);
}
