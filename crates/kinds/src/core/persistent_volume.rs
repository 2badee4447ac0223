//! PersistentVolume (v1).

use crate::check::{JsonField, POSITIVE, validate_immutable};
use crate::core::pod_spec;
use crate::internal;
use serde_json::{Value, json};
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::meta;
use trireme_machinery::names;
use trireme_machinery::tree;

use crate::definition::Definition;
use crate::hooks::{Context, Hooks};
use crate::strategy::Strategy;
use crate::table::{AGE, NAME, TableColumn, column, field, literal, wide};
use crate::{cells, json};

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("", "v1", "PersistentVolume", "persistentvolumes")
        .returns_deleted_object()
        .cluster_scoped()
        .short_names(&["pv"])
        .status(Strategy::metadata_validation_only().with_prepare(prepare_status))
        .hooks(PersistentVolume)
}

#[derive(Debug)]
struct PersistentVolume;

impl Hooks for PersistentVolume {
    fn table(&self) -> &'static [TableColumn] {
        TABLE
    }

    fn prepare_create(&self, volume: &mut Value, ctx: &Context<'_>) {
        volume["status"] =
            json!({"phase": "Pending", "lastPhaseTransitionTime": trireme_machinery::time::format(ctx.now)});
    }

    fn validate(&self, obj: &Value, _: &Context<'_>) -> ErrorList {
        let mut errors = ErrorList::new();
        validate(obj, &mut errors);
        errors
    }

    fn validate_update(&self, new: &Value, old: &Value, ctx: &Context<'_>) -> ErrorList {
        let mut errors = self.validate(new, ctx);
        let mut new = new.clone();
        // The only part of a source that may be added later.
        let secret = ["spec", "csi", "controllerExpandSecretRef"];
        if tree::get(old, &secret).is_none() {
            tree::remove(&mut new, &secret);
        }
        let (new, old) = (JsonField::field(&new, "spec"), JsonField::field(old, "spec"));
        let sources = |spec: &JsonField<'_>| -> Vec<(String, Value)> {
            let fields = spec.value.as_object().into_iter().flatten();
            fields
                .filter(|(key, _)| !NON_SOURCE_FIELDS.contains(&key.as_str()))
                .map(|(k, v)| (k.clone(), v.clone()))
                .collect()
        };
        if sources(&new) != sources(&old) {
            let diff = internal::unified_diff_without(
                "core.v1.PersistentVolumeSpec",
                &NON_SOURCE_FIELDS,
                old.value,
                new.value,
            );
            errors.push(field::forbidden(
                &new.path.child("persistentvolumesource"),
                format!("spec.persistentvolumesource is immutable after creation\n{diff}"),
            ));
        }
        // Upstream reports these two fields without their parent.
        validate_immutable(&JsonField::root(new.value), &old, "volumeMode", &mut errors);
        let affinity = JsonField::field(new.value, "nodeAffinity");
        if old.has("nodeAffinity") && !is_same_affinity(affinity.value, &old.value["nodeAffinity"]) {
            let detail = "field is immutable, except for updating from beta label to GA";
            let formatted = internal::format("core.v1.VolumeNodeAffinity", affinity.value);
            errors.push(field::invalid(&affinity.path, affinity.value, detail).with_formatted_value(formatted));
        }
        if old.has("volumeAttributesClassName") && !new.has("volumeAttributesClassName") {
            let path = new.path.child("volumeAttributesClassName");
            errors.push(field::forbidden(&path, "update from non-nil value to nil is forbidden"));
        }
        errors
    }

    fn warnings(&self, volume: &Value, _: Option<&Value>, _: &Context<'_>) -> Vec<String> {
        super::storage_warnings::for_volume(volume)
    }
}

/// The columns of `kubectl get`.
static TABLE: &[TableColumn] = &[
    NAME,
    column("Capacity", "string", field("core.v1.PersistentVolumeSpec", "capacity"), |o, _| {
        cells::quantity(&json::at(o, "spec.capacity")["storage"]).into()
    }),
    column("Access Modes", "string", field("core.v1.PersistentVolumeSpec", "accessModes"), |o, _| {
        cells::access_modes(o, "spec.accessModes")
    }),
    column(
        "Reclaim Policy",
        "string",
        field("core.v1.PersistentVolumeSpec", "persistentVolumeReclaimPolicy"),
        |o, _| cells::text(o, "spec.persistentVolumeReclaimPolicy"),
    ),
    column("Status", "string", field("core.v1.PersistentVolumeStatus", "phase"), |o, _| {
        if meta::is_deleting(o) { "Terminating".into() } else { cells::text(o, "status.phase") }
    }),
    column("Claim", "string", field("core.v1.PersistentVolumeSpec", "claimRef"), |o, _| claim(o).into()),
    column("StorageClass", "string", literal("StorageClass of the pv"), |o, _| storage_class(o).into()),
    column("VolumeAttributesClass", "string", literal("VolumeAttributesClass of the pv"), |o, _| {
        cells::text_or(o, "spec.volumeAttributesClassName", "<unset>")
    }),
    column("Reason", "string", field("core.v1.PersistentVolumeStatus", "reason"), |o, _| {
        cells::text(o, "status.reason")
    }),
    AGE,
    wide("VolumeMode", "string", field("core.v1.PersistentVolumeSpec", "volumeMode"), |o, _| {
        cells::text_or(o, "spec.volumeMode", "<unset>")
    }),
];

fn claim(volume: &Value) -> String {
    match json::at(volume, "spec.claimRef") {
        Value::Null => String::new(),
        claim => format!("{}/{}", json::str(claim, "namespace"), json::str(claim, "name")),
    }
}

fn storage_class(volume: &Value) -> String {
    let legacy = meta::annotation(volume, "volume.beta.kubernetes.io/storage-class");
    legacy.unwrap_or_else(|| json::str(volume, "spec.storageClassName")).to_owned()
}

/// The fields of a volume's spec that are not sources.
const NON_SOURCE_FIELDS: [&str; 9] = [
    "accessModes",
    "capacity",
    "claimRef",
    "mountOptions",
    "nodeAffinity",
    "persistentVolumeReclaimPolicy",
    "storageClassName",
    "volumeMode",
    "volumeAttributesClassName",
];

fn validate(volume: &Value, errors: &mut ErrorList) {
    let spec = JsonField::field(volume, "spec");
    pod_spec::validate_access_modes(&spec, "", errors);
    let capacity = spec.get("capacity");
    spec.required("capacity", errors);
    let amounts = spec.entries("capacity");
    if !capacity.has("storage") || amounts.len() > 1 {
        errors.push(field::not_supported(&capacity.path, capacity.value, ["storage"]));
    }
    for (_, amount) in &amounts {
        super::claim_update::validate_nonnegative(amount, errors);
        if amount.quantity().is_some_and(|q| q.is_zero() || q.is_negative()) {
            errors.push(field::invalid(&amount.path, amount.text(), POSITIVE));
        }
    }
    if !spec.is_empty("persistentVolumeReclaimPolicy") {
        spec.one_of("persistentVolumeReclaimPolicy", &["Delete", "Recycle", "Retain"], errors);
    }
    let affinity = spec.get_opt("nodeAffinity");
    if let Some(affinity) = &affinity {
        match affinity.get_opt("required") {
            Some(required) => pod_spec::validate_node_selector(&required, true, errors),
            None => {
                errors.push(field::required(&affinity.path.child("required"), "must specify required node constraints"))
            }
        }
    }
    pod_spec::validate_persistent_sources(&spec, meta::name(volume), affinity.is_some(), errors);
    let host_path = spec.get("hostPath").str("path");
    let is_root = host_path.starts_with('/') && host_path.split('/').all(|part| matches!(part, "" | "."));
    if is_root && spec.str("persistentVolumeReclaimPolicy") == "Recycle" {
        let path = spec.path.child("persistentVolumeReclaimPolicy");
        errors.push(field::forbidden(&path, "may not be 'recycle' for a hostPath mount of '/'"));
    }
    if !spec.is_empty("storageClassName") {
        spec.validate_name("storageClassName", names::is_dns1123_subdomain, errors);
    }
    spec.one_of("volumeMode", &["Block", "Filesystem"], errors);
    if spec.has("volumeAttributesClassName") {
        if spec.required_with_detail("volumeAttributesClassName", "an empty string is disallowed", errors) {
            spec.validate_name("volumeAttributesClassName", names::is_dns1123_subdomain, errors);
        }
        if !spec.has("csi") {
            errors.push(field::required(
                &spec.path.child("csi"),
                "has to be specified when using volumeAttributesClassName",
            ));
        }
    }
}

/// Sets the phase transition time, unless the client does.
fn prepare_status(new: &mut Value, old: &Value, ctx: &Context<'_>) {
    let key = "lastPhaseTransitionTime";
    let (old_time, new_time) = (old["status"].get(key), new["status"].get(key));
    if new["status"]["phase"] != old["status"]["phase"] {
        if new_time.is_none() || new_time == old_time {
            new["status"][key] = trireme_machinery::time::format(ctx.now).into();
        }
    } else if let (None, Some(time)) = (new_time, old_time) {
        new["status"][key] = time.clone();
    }
}

/// Deprecated Node labels and their replacements.
const BETA_TO_GA_LABELS: [(&str, &str); 5] = [
    ("failure-domain.beta.kubernetes.io/zone", "topology.kubernetes.io/zone"),
    ("failure-domain.beta.kubernetes.io/region", "topology.kubernetes.io/region"),
    ("beta.kubernetes.io/os", "kubernetes.io/os"),
    ("beta.kubernetes.io/arch", "kubernetes.io/arch"),
    ("beta.kubernetes.io/instance-type", "node.kubernetes.io/instance-type"),
];

/// Whether the only changes replace deprecated labels with their successors.
fn is_same_affinity(new: &Value, old: &Value) -> bool {
    match (new, old) {
        (Value::Object(a), Value::Object(b)) => {
            a.len() == b.len() && a.iter().all(|(key, value)| is_same_affinity(value, &old[key]))
        }
        (Value::Array(a), Value::Array(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| is_same_affinity(a, b))
        }
        _ => new == old || BETA_TO_GA_LABELS.iter().any(|(beta, stable)| old == beta && new == stable),
    }
}
