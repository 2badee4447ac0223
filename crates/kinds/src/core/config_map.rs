//! ConfigMap (v1).

use crate::check::JsonField;
use serde_json::Value;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::path::Path;

use crate::definition::Definition;
use crate::hooks::{Context, Hooks};
use crate::json;
use crate::table::{AGE, NAME, TableColumn, column, field};

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("", "v1", "ConfigMap", "configmaps").short_names(&["cm"]).hooks(ConfigMap)
}

#[derive(Debug)]
struct ConfigMap;

impl Hooks for ConfigMap {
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
        super::data::validate_immutable(new, old, &["data", "binaryData"], &mut errors);
        errors
    }
}

/// The columns of `kubectl get`.
static TABLE: &[TableColumn] = &[
    NAME,
    column("Data", "string", field("core.v1.ConfigMap", "data"), |o, _| {
        Value::from(key_count(o, "data") + key_count(o, "binaryData"))
    }),
    AGE,
];

fn key_count(config_map: &Value, field: &str) -> usize {
    json::at(config_map, field).as_object().map_or(0, serde_json::Map::len)
}

fn validate(config_map: &Value, errors: &mut ErrorList) {
    let root = JsonField::root(config_map);
    let (text, binary) = (root.entries("data"), root.entries("binaryData"));
    let mut size = super::data::validate_keys(&text, str::len, errors);
    for (key, node) in &text {
        if config_map["binaryData"].get(key).is_some() {
            errors.push(field::invalid(&node.path, *key, "duplicate of key present in binaryData"));
        }
    }
    size += super::data::validate_keys(&binary, super::data::decoded_length, errors);
    // Upstream's path for an empty field name.
    super::data::validate_size(size, &Path::new("[]"), errors);
}
