//! Validates the sources common to Pod volumes and PersistentVolumes.

use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::names;

use crate::check::JsonField;
use crate::core::pod_spec::paths::validate_no_backsteps;

/// Validates a source common to Pod volumes and PersistentVolumes.
pub(super) fn validate_common_source(key: &str, source: &JsonField<'_>, errors: &mut ErrorList) {
    let mut require_all = |keys: &[&str]| {
        for key in keys {
            source.required(key, errors);
        }
    };
    match key {
        "hostPath" => validate_host_path(source, errors),
        "gcePersistentDisk" | "awsElasticBlockStore" => {
            require_all(if key == "gcePersistentDisk" { &["pdName"] } else { &["volumeID"] });
            if let Some(partition) = source.opt_int("partition").filter(|p| !(0..=255).contains(p)) {
                errors.push(field::invalid(&source.path.child("partition"), &partition, names::range_error(1, 255)));
            }
        }
        "nfs" => {
            require_all(&["server", "path"]);
            if !source.str("path").starts_with('/') {
                errors.push(field::invalid(&source.path.child("path"), source.str("path"), "must be an absolute path"));
            }
        }
        "glusterfs" => require_all(&["endpoints", "path"]),
        "flocker" => validate_flocker(source, errors),
        "rbd" => require_all(&["monitors", "image"]),
        "cephfs" => require_all(&["monitors"]),
        "cinder" => {
            require_all(&["volumeID"]);
            if let Some(secret) = source.get_opt("secretRef") {
                secret.required("name", errors);
            }
        }
        "quobyte" => validate_quobyte(source, errors),
        "fc" => validate_fibre_channel(source, errors),
        "flexVolume" => {
            require_all(&["driver"]);
            for (option, node) in source.entries("options") {
                let namespace = format!(".{}", option.split('/').next().unwrap_or(option).to_lowercase());
                if namespace.ends_with(".kubernetes.io") || namespace.ends_with(".k8s.io") {
                    errors.push(field::invalid(&node.path, option, "kubernetes.io and k8s.io namespaces are reserved"));
                }
            }
        }
        "azureFile" => require_all(&["secretName", "shareName"]),
        "vsphereVolume" => require_all(&["volumePath"]),
        "photonPersistentDisk" => require_all(&["pdID"]),
        "portworxVolume" => require_all(&["volumeID"]),
        "azureDisk" => validate_azure_disk(source, errors),
        "storageos" => {
            source.required_name("volumeName", names::is_dns1123_label, errors);
            if !source.is_empty("volumeNamespace") {
                source.validate_name("volumeNamespace", names::is_dns1123_label, errors);
            }
            if let Some(secret) = source.get_opt("secretRef") {
                secret.required("name", errors);
            }
        }
        "scaleIO" => require_all(&["gateway", "system", "volumeName"]),
        _ => {}
    }
}

const HOST_PATH_TYPES: [&str; 8] =
    ["", "BlockDevice", "CharDevice", "Directory", "DirectoryOrCreate", "File", "FileOrCreate", "Socket"];

fn validate_host_path(source: &JsonField<'_>, errors: &mut ErrorList) {
    if source.required("path", errors) {
        validate_no_backsteps(source.str("path"), &source.path.child("path"), errors);
        source.one_of("type", &HOST_PATH_TYPES, errors);
    }
}

fn validate_flocker(source: &JsonField<'_>, errors: &mut ErrorList) {
    match (source.is_empty("datasetName"), source.is_empty("datasetUUID")) {
        (true, true) => errors.push(field::required(&source.path, "one of datasetName and datasetUUID is required")),
        (false, false) => {
            errors.push(field::invalid(
                &source.path,
                "resource",
                "datasetName and datasetUUID can not be specified simultaneously",
            ));
        }
        _ => {}
    }
    if source.str("datasetName").contains('/') {
        source.invalid("datasetName", "must not contain '/'", errors);
    }
}

fn validate_quobyte(source: &JsonField<'_>, errors: &mut ErrorList) {
    let registry_detail = "must be a host:port pair or multiple pairs separated by commas";
    if source.required_with_detail("registry", registry_detail, errors) {
        if source.str("tenant").len() >= 65 {
            errors.push(field::required(
                &source.path.child("tenant"),
                "must be a UUID and may not exceed a length of 64 characters",
            ));
        } else {
            for pair in source.str("registry").split(',') {
                let port = pair.rsplit_once(':');
                let bracketed = pair.starts_with('[') && pair.contains("]:");
                if port.is_none_or(|(host, _)| host.contains(':') && !bracketed) {
                    source.invalid("registry", registry_detail, errors);
                }
            }
        }
    }
    source.required("volume", errors);
}

fn validate_fibre_channel(source: &JsonField<'_>, errors: &mut ErrorList) {
    let (targets, wwids) = (!source.is_empty("targetWWNs"), !source.is_empty("wwids"));
    if !targets && !wwids {
        errors.push(field::required(
            &source.path.child("targetWWNs"),
            "must specify either targetWWNs or wwids, but not both",
        ));
    }
    if targets && wwids {
        source.invalid("targetWWNs", "targetWWNs and wwids can not be specified simultaneously", errors);
    }
    if targets {
        if source.has("lun") {
            source.validate_range("lun", 0, 255, errors);
        } else {
            errors.push(field::required(&source.path.child("lun"), "lun is required if targetWWNs is specified"));
        }
    }
}

fn validate_azure_disk(source: &JsonField<'_>, errors: &mut ErrorList) {
    source.required("diskName", errors);
    source.required("diskURI", errors);
    source.one_of("cachingMode", &["None", "ReadOnly", "ReadWrite"], errors);
    source.one_of("kind", &["Dedicated", "Managed", "Shared"], errors);
    let uri = source.str("diskURI");
    if source.has("kind") {
        let managed = source.str("kind") == "Managed";
        let (prefix, form) = if managed {
            (
                "/subscriptions/",
                "/subscriptions/{sub-id}/resourcegroups/{group-name}/providers/microsoft.compute/disks/{disk-id}",
            )
        } else {
            ("https://", "https://{account-name}.blob.core.windows.net/{container-name}/{disk-name}.vhd")
        };
        if !uri.starts_with(prefix) {
            errors.push(field::not_supported(&source.path.child("diskURI"), &uri, [form]));
        }
    }
}
