//! CustomResourceDefinition (v1 of apiextensions.k8s.io).

use jiff::Timestamp;
use serde_json::{Value, json};
use trireme_machinery::field::ErrorList;
use trireme_machinery::{conditions, meta, time};

use super::props::Props;
use super::{formats, validate};
use crate::check::JsonField;
use crate::definition::Definition;
use crate::hooks::{Context, Hooks};
use crate::strategy::Strategy;

/// The finalizer that blocks the deletion of a CRD until its custom resources are deleted.
pub const CLEANUP_FINALIZER: &str = "customresourcecleanup.apiextensions.k8s.io";

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("apiextensions.k8s.io", "v1", "CustomResourceDefinition", "customresourcedefinitions")
        .allow_any_finalizer()
        .has_terminating_phase()
        .cluster_scoped()
        .short_names(&["crd", "crds"])
        .category("api-extensions")
        .storage_prefix("apiextensions.k8s.io/customresourcedefinitions")
        .tracks_generation()
        .status(Strategy::with_validation(validate::status_update))
        .requires_resource_version()
        .hooks(CustomResourceDefinition)
}

#[derive(Debug)]
struct CustomResourceDefinition;

impl Hooks for CustomResourceDefinition {
    fn prepare_create(&self, definition: &mut Value, _: &Context<'_>) {
        record_stored_version(definition);
    }

    fn prepare_update(&self, new: &mut Value, _: &Value, _: &Context<'_>) {
        record_stored_version(new);
    }

    fn prepare_termination(&self, new: &mut Value, old: &Value, now: Timestamp) {
        // Upstream ignores the propagation policy here.
        meta::set_finalizers(new, meta::finalizers(old));
        meta::add_finalizer(new, CLEANUP_FINALIZER);
        let message = "CustomResourceDefinition marked for deletion; CustomResource deletion will begin soon";
        conditions::set(new, "Terminating", true, "InstanceDeletionPending", message, &time::format(now));
    }

    fn validate(&self, definition: &Value, ctx: &Context<'_>) -> ErrorList {
        let mut errors = ErrorList::new();
        validate::create(definition, ctx.interrupt, &mut errors);
        errors
    }

    fn validate_update(&self, new: &Value, old: &Value, ctx: &Context<'_>) -> ErrorList {
        let mut errors = ErrorList::new();
        validate::update(new, old, ctx.interrupt, &mut errors);
        errors
    }

    fn warnings(&self, definition: &Value, old: Option<&Value>, _: &Context<'_>) -> Vec<String> {
        let old_warnings = old.map(schema_warnings).unwrap_or_default();
        schema_warnings(definition).into_iter().filter(|warning| !old_warnings.contains(warning)).collect()
    }
}

/// Adds the storage version to the stored versions.
fn record_stored_version(definition: &mut Value) {
    let versions = JsonField::field(definition, "spec").list("versions");
    let Some(storage) = versions.iter().find(|version| version.is_true("storage")).map(|version| version.str("name"))
    else {
        return;
    };
    let (storage, stored) = (json!(storage), &definition["status"]["storedVersions"]);
    let mut stored = stored.as_array().cloned().unwrap_or_default();
    if !stored.contains(&storage) {
        stored.push(storage);
        definition["status"]["storedVersions"] = Value::Array(stored);
    }
}

/// Warnings about schema settings that have no effect, or not the expected one.
fn schema_warnings(definition: &Value) -> Vec<String> {
    let versions = JsonField::field(definition, "spec").list("versions");
    let schema = |version: &JsonField<'_>| version.get("schema").get("openAPIV3Schema").value.clone();
    let mut schemas: Vec<Value> = versions.iter().map(schema).collect();
    schemas.dedup();
    let (mut format_warnings, mut set_warnings) = (Vec::new(), Vec::new());
    for props in schemas.into_iter().filter_map(|schema| serde_json::from_value::<Props>(schema).ok()) {
        for props in props.subschemas() {
            if !props.format.is_empty() && !formats::is_known(&props.ty, &props.format) {
                format_warnings.push(format!("unrecognized format \"{}\"", props.format));
            }
            let item = props.item().map(|item| item.ty.as_str()).filter(|ty| matches!(*ty, "object" | "array"));
            if let Some(ty) = item.filter(|_| props.list_type.as_deref() == Some("set")) {
                set_warnings.push(format!(
                    "x-kubernetes-list-type: set for items of type \"{ty}\" is not supported by server-side apply or CEL \
                     validation rules"
                ));
            }
        }
    }
    set_warnings.sort();
    set_warnings.dedup();
    format_warnings.into_iter().chain(set_warnings).collect()
}
