//! PersistentVolumeClaim (v1).

use crate::check::JsonField;
use crate::core::{claim_update, pod_spec, storage_warnings};
use serde_json::{Value, json};
use trireme_machinery::field::ErrorList;
use trireme_machinery::meta;

use crate::definition::Definition;
use crate::hooks::{Context, Hooks};
use crate::strategy::Strategy;
use crate::table::{AGE, NAME, TableColumn, column, field, literal, wide};
use crate::{cells, json};

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("", "v1", "PersistentVolumeClaim", "persistentvolumeclaims")
        .returns_deleted_object()
        .short_names(&["pvc"])
        .status(Strategy::with_validation(claim_update::validate_status))
        .hooks(PersistentVolumeClaim)
}

#[derive(Debug)]
struct PersistentVolumeClaim;

impl Hooks for PersistentVolumeClaim {
    fn table(&self) -> &'static [TableColumn] {
        TABLE
    }

    fn prepare_create(&self, claim: &mut Value, _: &Context<'_>) {
        // An empty status is defaulted when it is read back.
        claim["status"] = json!({"phase": "Pending"});
        drop_unsupported_data_sources(claim, None);
        sync_data_sources(claim);
    }

    fn prepare_update(&self, new: &mut Value, old: &Value, _: &Context<'_>) {
        drop_unsupported_data_sources(new, Some(old));
        sync_data_sources(new);
    }

    fn validate(&self, claim: &Value, _: &Context<'_>) -> ErrorList {
        let mut errors = ErrorList::new();
        pod_spec::validate_claim_spec(&JsonField::field(claim, "spec"), &mut errors);
        errors
    }

    fn validate_update(&self, new: &Value, old: &Value, ctx: &Context<'_>) -> ErrorList {
        let mut errors = self.validate(new, ctx);
        claim_update::validate_spec(new, old, &mut errors);
        errors
    }

    fn warnings(&self, claim: &Value, _: Option<&Value>, _: &Context<'_>) -> Vec<String> {
        storage_warnings::for_claim(claim)
    }
}

/// Drops an unsupported data source from a claim that had none: one in another namespace or, in the older field, one
/// that is neither a claim nor a snapshot.
fn drop_unsupported_data_sources(claim: &mut Value, old: Option<&Value>) {
    let was_set = |key: &str| old.is_some_and(|old| !old["spec"][key].is_null());
    let Some(spec) = claim["spec"].as_object_mut() else { return };
    let is_kind = |source: &Value, kind: &str, group: &str| {
        json::str(source, "kind") == kind && json::str(source, "apiGroup") == group
    };
    let source = spec.get("dataSource").cloned().unwrap_or_default();
    let reference = spec.get("dataSourceRef").cloned().unwrap_or_default();
    if !json::str(&reference, "namespace").is_empty() && !was_set("dataSourceRef") {
        spec.remove("dataSourceRef");
    }
    if was_set("dataSource") || was_set("dataSourceRef") || spec.contains_key("dataSourceRef") {
        return;
    }
    if !is_kind(&source, "PersistentVolumeClaim", "") && !is_kind(&source, "VolumeSnapshot", "snapshot.storage.k8s.io")
    {
        spec.remove("dataSource");
    }
}

/// The columns of `kubectl get`.
static TABLE: &[TableColumn] = &[
    NAME,
    column("Status", "string", field("core.v1.PersistentVolumeClaimStatus", "phase"), |o, _| {
        if meta::is_deleting(o) { "Terminating".into() } else { cells::text(o, "status.phase") }
    }),
    column("Volume", "string", field("core.v1.PersistentVolumeClaimSpec", "volumeName"), |o, _| {
        cells::text(o, "spec.volumeName")
    }),
    column("Capacity", "string", field("core.v1.PersistentVolumeClaimStatus", "capacity"), |o, _| capacity(o).into()),
    column("Access Modes", "string", field("core.v1.PersistentVolumeClaimStatus", "accessModes"), |o, _| {
        if is_bound(o) { cells::access_modes(o, "status.accessModes") } else { "".into() }
    }),
    column("StorageClass", "string", literal("StorageClass of the pvc"), |o, _| storage_class(o).into()),
    column("VolumeAttributesClass", "string", literal("VolumeAttributesClass of the pvc"), |o, _| {
        cells::text_or(o, "spec.volumeAttributesClassName", "<unset>")
    }),
    AGE,
    wide("VolumeMode", "string", field("core.v1.PersistentVolumeClaimSpec", "volumeMode"), |o, _| {
        cells::text_or(o, "spec.volumeMode", "<unset>")
    }),
];

fn is_bound(claim: &Value) -> bool {
    !json::str(claim, "spec.volumeName").is_empty()
}

fn capacity(claim: &Value) -> String {
    if is_bound(claim) { cells::quantity(&json::at(claim, "status.capacity")["storage"]) } else { String::new() }
}

fn storage_class(claim: &Value) -> String {
    let legacy = meta::annotation(claim, "volume.beta.kubernetes.io/storage-class");
    legacy.unwrap_or_else(|| json::str(claim, "spec.storageClassName")).to_owned()
}

/// Keeps `dataSource` and `dataSourceRef` in sync where both can express the source.
fn sync_data_sources(claim: &mut Value) {
    let Some(spec) = claim["spec"].as_object_mut() else { return };
    match (spec.get("dataSource").cloned(), spec.get("dataSourceRef").cloned()) {
        (Some(source), None) => {
            spec.insert("dataSourceRef".to_owned(), source);
        }
        (None, Some(mut reference))
            if reference.get("namespace").and_then(Value::as_str).unwrap_or_default().is_empty() =>
        {
            if let Some(map) = reference.as_object_mut() {
                map.remove("namespace");
            }
            spec.insert("dataSource".to_owned(), reference);
        }
        _ => {}
    }
}
