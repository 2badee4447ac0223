//! Secret (v1).

use crate::check::{JsonField, validate_immutable};
use crate::definition::Definition;
use crate::hooks::{Context, Hooks};
use crate::table::{AGE, NAME, TableColumn, column, field};
use crate::{cells, json};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::meta;
use trireme_machinery::path::Path;

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("", "v1", "Secret", "secrets").hooks(Secret)
}

#[derive(Debug)]
struct Secret;

impl Hooks for Secret {
    /// `stringData` is merged into `data` and is never stored.
    fn default(&self, obj: &mut Value) {
        let Some(Value::Object(string_data)) = obj.as_object_mut().and_then(|map| map.remove("stringData")) else {
            return;
        };
        for (key, text) in string_data {
            obj["data"][&key] = Value::String(STANDARD.encode(text.as_str().unwrap_or_default()));
        }
    }

    fn table(&self) -> &'static [TableColumn] {
        TABLE
    }

    fn selectable_field_names(&self) -> Vec<&str> {
        vec!["type"]
    }

    fn prepare_update(&self, new: &mut Value, old: &Value, _: &Context<'_>) {
        if json::str(new, "type").is_empty() {
            new["type"] = old["type"].clone();
        }
    }

    fn warnings(&self, secret: &Value, _: Option<&Value>, _: &Context<'_>) -> Vec<String> {
        if secret["type"] != "kubernetes.io/tls" {
            return Vec::new();
        }
        let file = |name: &str| STANDARD.decode(JsonField::field(secret, "data").str(name)).unwrap_or_default();
        Vec::from_iter(super::key_pair::validate(&file("tls.crt"), &file("tls.key")).err())
    }

    fn validate(&self, obj: &Value, _: &Context<'_>) -> ErrorList {
        let mut errors = ErrorList::new();
        validate(obj, &mut errors);
        errors
    }

    fn validate_update(&self, new: &Value, old: &Value, ctx: &Context<'_>) -> ErrorList {
        let mut errors = ErrorList::new();
        validate_immutable(&JsonField::root(new), &JsonField::root(old), "type", &mut errors);
        super::data::validate_immutable(new, old, &["data"], &mut errors);
        errors.extend(self.validate(new, ctx));
        errors
    }
}

/// The columns of `kubectl get`.
static TABLE: &[TableColumn] = &[
    NAME,
    column("Type", "string", field("core.v1.Secret", "type"), |o, _| cells::text(o, "type")),
    column("Data", "string", field("core.v1.Secret", "data"), |o, _| cells::count(o, "data")),
    AGE,
];

fn validate(secret: &Value, errors: &mut ErrorList) {
    let root = JsonField::root(secret);
    let data = root.get("data");
    let size = super::data::validate_keys(&root.entries("data"), super::data::decoded_length, errors);
    super::data::validate_size(size, &data.path, errors);
    let key_path = |key: &str| data.path.key(key);
    match root.str("type") {
        "kubernetes.io/service-account-token" => {
            let annotation = "kubernetes.io/service-account.name";
            if meta::annotation(secret, annotation).unwrap_or_default().is_empty() {
                errors.push(field::required(&Path::new("metadata").child("annotations").key(annotation), ""));
            }
        }
        "Opaque" | "" => {}
        "kubernetes.io/dockercfg" => require_json(&data, ".dockercfg", errors),
        "kubernetes.io/dockerconfigjson" => require_json(&data, ".dockerconfigjson", errors),
        "kubernetes.io/basic-auth" if !data.has("username") && !data.has("password") => {
            errors.push(field::required(&key_path("username"), ""));
            errors.push(field::required(&key_path("password"), ""));
        }
        "kubernetes.io/ssh-auth" if data.is_empty("ssh-privatekey") => {
            errors.push(field::required(&key_path("ssh-privatekey"), ""))
        }
        "kubernetes.io/tls" => {
            for name in ["tls.crt", "tls.key"] {
                if !data.has(name) {
                    errors.push(field::required(&key_path(name), ""));
                }
            }
        }
        _ => {}
    }
}

/// The credentials file must exist and be valid JSON.
fn require_json(data: &JsonField<'_>, name: &str, errors: &mut ErrorList) {
    let path = data.path.key(name);
    match data.get_opt(name) {
        None => errors.push(field::required(&path, "")),
        Some(file) => {
            let bytes = STANDARD.decode(file.text()).unwrap_or_default();
            if let Err(error) = serde_json::from_slice::<Value>(&bytes) {
                errors.push(field::invalid(&path, "<secret contents redacted>", error.to_string()));
            }
        }
    }
}
