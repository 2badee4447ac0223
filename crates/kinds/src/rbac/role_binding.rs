//! RoleBinding (v1 of rbac.authorization.k8s.io).

use crate::check::JsonField;
use serde_json::Value;
use trireme_machinery::field::ErrorList;

use crate::definition::Definition;
use crate::hooks::{Context, Hooks};
use crate::json;
use crate::rules::NameRule;
use crate::table::{AGE, NAME, TableColumn, column, literal, wide};

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("rbac.authorization.k8s.io", "v1", "RoleBinding", "rolebindings")
        .create_on_update()
        .name_rule(NameRule::PathSegment)
        .hooks(RoleBinding)
}

#[derive(Debug)]
struct RoleBinding;

impl Hooks for RoleBinding {
    fn table(&self) -> &'static [TableColumn] {
        TABLE
    }

    fn validate(&self, obj: &Value, _: &Context<'_>) -> ErrorList {
        let mut errors = ErrorList::new();
        validate(obj, &mut errors);
        errors
    }

    fn validate_update(&self, new: &Value, old: &Value, ctx: &Context<'_>) -> ErrorList {
        let mut errors = self.validate(new, ctx);
        super::validate::immutable_role_ref(new, old, &mut errors);
        errors
    }
}

/// The columns of `kubectl get`.
static TABLE: &[TableColumn] = &[
    NAME,
    column("Role", "string", literal(ROLE_DESCRIPTION), |o, _| {
        format!("{}/{}", json::str(o, "roleRef.kind"), json::str(o, "roleRef.name")).into()
    }),
    AGE,
    wide("Users", "string", literal("Users in the roleBinding"), |o, _| subjects(o, "User").into()),
    wide("Groups", "string", literal("Groups in the roleBinding"), |o, _| subjects(o, "Group").into()),
    wide("ServiceAccounts", "string", literal("ServiceAccounts in the roleBinding"), |o, _| {
        subjects(o, "ServiceAccount").into()
    }),
];

/// The subjects of one kind.
pub(crate) fn subjects(binding: &Value, kind: &str) -> String {
    let names: Vec<String> = json::list(binding, "subjects")
        .iter()
        .filter(|s| s["kind"] == kind)
        .map(|s| match json::str(s, "namespace") {
            namespace if kind == "ServiceAccount" => format!("{namespace}/{}", json::str(s, "name")),
            _ => json::str(s, "name").to_owned(),
        })
        .collect();
    names.join(", ")
}

/// The column's description, which is that of the v1beta1 field.
const ROLE_DESCRIPTION: &str = "roleRef can reference a Role in the current namespace or a ClusterRole in the global namespace. If the \
                    RoleRef cannot be resolved, the Authorizer must return an error.";

fn validate(obj: &Value, errors: &mut ErrorList) {
    super::validate::binding(&JsonField::root(obj), true, errors);
}
