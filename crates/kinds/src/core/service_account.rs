//! ServiceAccount (v1).

use serde_json::{Value, json};
use trireme_machinery::gvk::GroupVersionKind;
use trireme_machinery::meta;

use crate::definition::Definition;
use crate::hooks::{Context, Hooks};
use crate::table::{NAME_AND_AGE, TableColumn};

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("", "v1", "ServiceAccount", "serviceaccounts")
        .returns_deleted_object()
        .short_names(&["sa"])
        .subresource("token", GroupVersionKind::new("authentication.k8s.io", "v1", "TokenRequest"), &["create"])
        .hooks(ServiceAccount)
}

#[derive(Debug)]
struct ServiceAccount;

impl Hooks for ServiceAccount {
    fn table(&self) -> &'static [TableColumn] {
        NAME_AND_AGE
    }

    fn prepare_create(&self, account: &mut Value, _: &Context<'_>) {
        clean_secret_references(account);
    }

    fn prepare_update(&self, new: &mut Value, _: &Value, _: &Context<'_>) {
        clean_secret_references(new);
    }

    fn warnings(&self, account: &Value, old: Option<&Value>, _: &Context<'_>) -> Vec<String> {
        const KEY: &str = "kubernetes.io/enforce-mountable-secrets";
        let enforces = |account: &Value| meta::annotation(account, KEY).is_some();
        let message = "deprecated in v1.32+; prefer separate namespaces to isolate access to mounted secrets";
        let is_new = enforces(account) && !old.is_some_and(enforces);
        Vec::from_iter(is_new.then(|| format!("metadata.annotations[{KEY}]: {message}")))
    }
}

/// Reduces secret references to their names.
fn clean_secret_references(account: &mut Value) {
    for secret in account.get_mut("secrets").and_then(Value::as_array_mut).into_iter().flatten() {
        *secret = match secret.get("name") {
            Some(name) => json!({"name": name}),
            None => json!({}),
        };
    }
}
