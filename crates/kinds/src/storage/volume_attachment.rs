//! VolumeAttachment (v1 of storage.k8s.io).

use crate::cells;
use crate::check::JsonField;
use crate::core::pod_spec;
use crate::declarative::{self, validate_immutable};
use crate::definition::Definition;
use crate::strategy::Strategy;
use crate::table::{AGE, NAME, TableColumn, column, field};
use serde_json::Value;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::names;

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("storage.k8s.io", "v1", "VolumeAttachment", "volumeattachments")
        .returns_deleted_object()
        .cluster_scoped()
        .status(Strategy::with_validation(validate_status).resets(&["metadata"]))
        .requires_resource_version()
        .table(TABLE)
        .validator(validate)
        .update_validator(validate_update)
}

/// The columns of `kubectl get`.
static TABLE: &[TableColumn] = &[
    NAME,
    column("Attacher", "string", field("storage.v1.VolumeAttachmentSpec", "attacher"), |o, _| {
        cells::text(o, "spec.attacher")
    })
    .with_format("name"),
    column("PV", "string", field("storage.v1.VolumeAttachmentSource", "persistentVolumeName"), |o, _| {
        cells::text(o, "spec.source.persistentVolumeName")
    }),
    column("Node", "string", field("storage.v1.VolumeAttachmentSpec", "nodeName"), |o, _| {
        cells::text(o, "spec.nodeName")
    }),
    column("Attached", "boolean", field("storage.v1.VolumeAttachmentStatus", "attached"), |o, _| {
        cells::boolean(o, "status.attached", false)
    }),
    AGE,
];

fn validate(obj: &Value, errors: &mut ErrorList) {
    let spec = JsonField::field(obj, "spec");
    declarative::validate_driver_name(&spec, "attacher", errors);
    let source = spec.get("source");
    const EXACTLY_ONE: &str = "must specify exactly one of inlineVolumeSpec and persistentVolumeName";
    match (source.get_opt("inlineVolumeSpec"), source.get_opt("persistentVolumeName")) {
        (None, None) => errors.push(field::required(&source.path, EXACTLY_ONE)),
        (Some(_), Some(_)) => errors.push(field::forbidden(&source.path, EXACTLY_ONE)),
        (None, Some(name)) => {
            if name.text().is_empty() {
                errors.push(field::required(&name.path, "must specify non empty persistentVolumeName"));
            }
        }
        (Some(volume), None) => validate_inline_volume(&volume, errors),
    }
    spec.validate_name("nodeName", names::is_dns1123_subdomain, errors);
    if let Some(name) = source.get_opt("persistentVolumeName") {
        name.validate_value(names::is_dns1123_subdomain, errors);
    }
}

/// Validates an inline volume that was translated to CSI. It may not have the fields that bind a PersistentVolume to a
/// claim.
fn validate_inline_volume(volume: &JsonField<'_>, errors: &mut ErrorList) {
    const INLINE: &str = "in the context of inline volumes";
    for key in ["claimRef", "capacity", "nodeAffinity", "storageClassName"] {
        volume.forbidden(key, &format!("may not be specified {INLINE}"), errors);
    }
    volume.required_with_detail("csi", &format!("has to be specified {INLINE}"), errors);
    pod_spec::validate_access_modes(volume, "", errors);
    if volume.str("persistentVolumeReclaimPolicy") != "Retain" {
        volume.forbidden("persistentVolumeReclaimPolicy", &format!("may only be Retain {INLINE}"), errors);
    }
    pod_spec::validate_persistent_sources(volume, "", false, errors);
    if volume.str("volumeMode") != "Filesystem" {
        volume.forbidden("volumeMode", &format!("may not specify volumeMode other than Filesystem {INLINE}"), errors);
    }
}

fn validate_update(new: &Value, old: &Value, errors: &mut ErrorList) {
    validate(new, errors);
    let (new, old) = (JsonField::root(new), JsonField::root(old));
    validate_immutable(&new, &old, "spec", errors);
}

const MAX_METADATA_BYTES: usize = 256 * 1024;
const MAX_MESSAGE_BYTES: usize = 1024;

fn validate_status(new: &Value, _: &Value, errors: &mut ErrorList) {
    let status = JsonField::field(new, "status");
    let size: usize =
        status.entries("attachmentMetadata").iter().map(|(key, value)| key.len() + value.text().len()).sum();
    if size > MAX_METADATA_BYTES {
        errors.push(field::too_long(&status.path.child("attachmentMetadata"), MAX_METADATA_BYTES));
    }
    for error in [status.get("attachError"), status.get("detachError")] {
        error.validate_max_bytes("message", MAX_MESSAGE_BYTES, errors);
        error.validate_range("errorCode", 0, i32::MAX.into(), errors);
    }
}
