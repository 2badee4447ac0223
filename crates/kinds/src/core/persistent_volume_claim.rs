//! PersistentVolumeClaim (v1).

use crate::check::Node;
use crate::core::{claim_update, pod_spec, storage_warnings};
use serde_json::{Value, json};
use trireme_machinery::field::ErrorList;
use trireme_machinery::meta;

use crate::cells;
use crate::definition::Definition;
use crate::hooks::{Context, Hooks};
use crate::strategy::Strategy;
use crate::table::{AGE, NAME, TableColumn, column, field, wide, words};

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("", "v1", "PersistentVolumeClaim", "persistentvolumeclaims")
        .returns_deleted()
        .short(&["pvc"])
        .status(Strategy::checked(claim_update::status))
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
        known_sources(claim, None);
        data_sources(claim);
    }

    fn prepare_update(&self, new: &mut Value, old: &Value, _: &Context<'_>) {
        known_sources(new, Some(old));
        data_sources(new);
    }

    fn validate(&self, claim: &Value, _: &Context<'_>) -> ErrorList {
        let mut errors = ErrorList::new();
        pod_spec::claim_spec(&Node::of(claim, "spec"), &mut errors);
        errors
    }

    fn validate_update(&self, new: &Value, old: &Value, ctx: &Context<'_>) -> ErrorList {
        let mut errors = self.validate(new, ctx);
        claim_update::spec(new, old, &mut errors);
        errors
    }

    fn warnings(&self, claim: &Value, _: Option<&Value>, _: &Context<'_>) -> Vec<String> {
        storage_warnings::of_claim(claim)
    }
}

/// Drops an unsupported data source from a claim that had none: one in another namespace or, in the older field, one
/// that is neither a claim nor a snapshot.
fn known_sources(claim: &mut Value, old: Option<&Value>) {
    let had = |key: &str| old.is_some_and(|old| !old["spec"][key].is_null());
    let Some(spec) = claim["spec"].as_object_mut() else { return };
    let is = |source: &Value, kind: &str, group: &str| {
        cells::str(source, "kind") == kind && cells::str(source, "apiGroup") == group
    };
    let source = spec.get("dataSource").cloned().unwrap_or_default();
    let reference = spec.get("dataSourceRef").cloned().unwrap_or_default();
    if !cells::str(&reference, "namespace").is_empty() && !had("dataSourceRef") {
        spec.remove("dataSourceRef");
    }
    if had("dataSource") || had("dataSourceRef") || spec.contains_key("dataSourceRef") {
        return;
    }
    if !is(&source, "PersistentVolumeClaim", "") && !is(&source, "VolumeSnapshot", "snapshot.storage.k8s.io") {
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
        if bound(o) { cells::access_modes(o, "status.accessModes") } else { "".into() }
    }),
    column("StorageClass", "string", words("StorageClass of the pvc"), |o, _| storage_class(o).into()),
    column("VolumeAttributesClass", "string", words("VolumeAttributesClass of the pvc"), |o, _| {
        cells::text_or(o, "spec.volumeAttributesClassName", "<unset>")
    }),
    AGE,
    wide("VolumeMode", "string", field("core.v1.PersistentVolumeClaimSpec", "volumeMode"), |o, _| {
        cells::text_or(o, "spec.volumeMode", "<unset>")
    }),
];

fn bound(claim: &Value) -> bool {
    !cells::str(claim, "spec.volumeName").is_empty()
}

fn capacity(claim: &Value) -> String {
    if bound(claim) { cells::quantity(&cells::at(claim, "status.capacity")["storage"]) } else { String::new() }
}

fn storage_class(claim: &Value) -> String {
    let old = meta::annotation(claim, "volume.beta.kubernetes.io/storage-class");
    old.unwrap_or_else(|| cells::str(claim, "spec.storageClassName")).to_owned()
}

/// Keeps `dataSource` and `dataSourceRef` in sync where both can express the source.
fn data_sources(claim: &mut Value) {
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
