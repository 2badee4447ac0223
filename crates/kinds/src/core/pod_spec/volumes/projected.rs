//! Validates volumes that the kubelet writes: keys of ConfigMaps and Secrets, fields of the Pod, tokens, bundles
//! and certificates.

use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::path::Path;

use crate::check::JsonField;
use crate::core::pod_spec::env::{VOLUME_FIELDS, validate_field_ref, validate_resource_ref};
use crate::core::pod_spec::paths::validate_non_reserved_path;
use crate::signers;

pub(super) fn validate_keys_to_paths(source: &JsonField<'_>, errors: &mut ErrorList) {
    source.validate_file_mode("defaultMode", errors);
    for item in source.list("items") {
        validate_key_to_path(&item, errors);
    }
}

fn validate_key_to_path(item: &JsonField<'_>, errors: &mut ErrorList) {
    item.required("key", errors);
    item.required("path", errors);
    validate_non_reserved_path(item.str("path"), &item.path.child("path"), errors);
    item.validate_file_mode("mode", errors);
}

pub(super) fn validate_downward_api_file(file: &JsonField<'_>, path: &Path, errors: &mut ErrorList) {
    let file = JsonField { value: file.value, path: path.clone() };
    file.required("path", errors);
    validate_non_reserved_path(file.str("path"), &path.child("path"), errors);
    if let Some(reference) = file.get_opt("fieldRef") {
        validate_field_ref(&reference, &VOLUME_FIELDS, errors);
        if file.has("resourceFieldRef") {
            errors.push(field::invalid(
                path,
                "resource",
                "fieldRef and resourceFieldRef can not be specified simultaneously",
            ));
        }
    } else if let Some(reference) = file.get_opt("resourceFieldRef") {
        validate_resource_ref(&reference, true, errors);
    } else {
        errors.push(field::required(path, "one of fieldRef and resourceFieldRef is required"));
    }
    file.validate_file_mode("mode", errors);
}

pub(super) fn validate_projections(projected: &JsonField<'_>, errors: &mut ErrorList) {
    let mut paths: Vec<String> = Vec::new();
    let mut check_unique = |path: &str, bad_value: &str, errors: &mut ErrorList| {
        if path.is_empty() {
            return;
        }
        if paths.iter().any(|p| p == path) {
            errors.push(field::invalid(&projected.path, bad_value, "conflicting duplicate paths"));
        } else {
            paths.push(path.to_owned());
        }
    };
    for source in projected.list("sources") {
        let mut count = 0;
        for key in ["secret", "configMap"] {
            let Some(map) = source.get_opt(key) else { continue };
            count += 1;
            map.required("name", errors);
            for item in map.list("items") {
                validate_key_to_path(&item, errors);
                check_unique(item.str("path"), map.str("name"), errors);
            }
        }
        if let Some(downward) = source.get_opt("downwardAPI") {
            count += 1;
            for file in downward.list("items") {
                validate_downward_api_file(&file, &downward.path, errors);
                check_unique(file.str("path"), file.str("path"), errors);
            }
        }
        if let Some(token) = source.get_opt("serviceAccountToken") {
            count += 1;
            match token.opt_int("expirationSeconds") {
                None => errors.push(field::required(&token.path.child("expirationSeconds"), "")),
                Some(seconds) if seconds < 600 => {
                    token.invalid("expirationSeconds", "may not specify a duration less than 10 minutes", errors);
                }
                Some(seconds) if seconds > 1 << 32 => {
                    token.invalid("expirationSeconds", "may not specify a duration larger than 2^32 seconds", errors);
                }
                Some(_) => {}
            }
            let path = projected.path.child("path");
            if token.is_empty("path") {
                errors.push(field::required(&path, ""));
            } else {
                validate_non_reserved_path(token.str("path"), &path, errors);
            }
        }
        if let Some(bundle) = source.get_opt("clusterTrustBundle") {
            count += 1;
            validate_trust_bundle(&bundle, errors);
            check_unique(bundle.str("path"), bundle.str("path"), errors);
        }
        if let Some(certificate) = source.get_opt("podCertificate") {
            count += 1;
            validate_pod_certificate(&certificate, errors);
            for key in ["credentialBundlePath", "keyPath", "certificateChainPath"] {
                check_unique(certificate.str(key), certificate.str(key), errors);
            }
        }
        if count > 1 {
            errors.push(field::forbidden(&source.path, "may not specify more than 1 volume type per source"));
        }
    }
}

fn validate_trust_bundle(bundle: &JsonField<'_>, errors: &mut ErrorList) {
    match (bundle.get_opt("name"), bundle.get_opt("signerName")) {
        (Some(_), Some(_)) => {
            errors.push(field::invalid(&bundle.path, bundle.value, "only one of name and signerName may be used"))
        }
        (Some(name), None) => {
            if name.text().is_empty() {
                errors.push(field::required(&name.path, "must be a valid object name"));
            }
            let messages = signers::validate_bundle_name(&signers::signer_of_bundle(name.text()), name.text(), false);
            errors.extend(messages.into_iter().map(|message| {
                field::invalid(&name.path, name.text(), format!("not a valid clustertrustbundlename: {message}"))
            }));
            if bundle.has("labelSelector") {
                bundle.invalid("labelSelector", "labelSelector must be unset if name is specified", errors);
            }
        }
        (None, Some(signer)) => {
            if signer.text().is_empty() {
                errors.push(field::required(&signer.path, "must be a valid signer name"));
            }
            signers::validate_name(&signer, errors);
            bundle.validate_selector("labelSelector", errors);
        }
        (None, None) => errors.push(field::required(&bundle.path, "either name or signerName must be specified")),
    }
    bundle.required("path", errors);
    validate_non_reserved_path(bundle.str("path"), &bundle.path.child("path"), errors);
}

fn validate_pod_certificate(certificate: &JsonField<'_>, errors: &mut ErrorList) {
    const KEY_TYPES: [&str; 6] = ["RSA3072", "RSA4096", "ECDSAP256", "ECDSAP384", "ECDSAP521", "ED25519"];
    signers::validate_name(&certificate.get("signerName"), errors);
    signers::validate_annotations(&certificate.get("userAnnotations"), errors);
    certificate.one_of_even_if_empty("keyType", &KEY_TYPES, errors);
    if let Some(seconds) = certificate.opt_int("maxExpirationSeconds") {
        let max = signers::max_lifetime(certificate.str("signerName"));
        if seconds < 3600 {
            certificate.invalid("maxExpirationSeconds", "if provided, maxExpirationSeconds must be >= 3600", errors);
        }
        if seconds > max {
            certificate.invalid(
                "maxExpirationSeconds",
                format!("if provided, maxExpirationSeconds must be <= {max}"),
                errors,
            );
        }
    }
    let keys = ["credentialBundlePath", "keyPath", "certificateChainPath"];
    for key in keys.iter().filter(|k| !certificate.is_empty(k)) {
        validate_non_reserved_path(certificate.str(key), &certificate.path.child(key), errors);
    }
    if keys.iter().all(|key| certificate.is_empty(key)) {
        errors.push(field::required(
            &certificate.path,
            "specify at least one of credentialBundlePath, keyPath, and certificateChainPath",
        ));
    }
}
