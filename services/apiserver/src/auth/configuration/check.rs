//! Validates an AuthorizationConfiguration, with the messages of upstream's `ValidateAuthorizationConfiguration`.

use std::collections::HashSet;
use std::path::Path as FilePath;

use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::path::Path;
use trireme_machinery::{duration, names};

use super::{Configuration, ConnectionInfo, Nanoseconds, SECOND, TYPES, WEBHOOK, WebhookConfiguration};
use crate::auth::webhook::Conditions;

/// The maximum timeout for one attempt.
const MAX_TIMEOUT: i64 = 30 * SECOND;

/// All validation errors.
pub(super) fn validate(configuration: &Configuration) -> ErrorList {
    let (root, mut errors) = (Path::new("authorizers"), ErrorList::new());
    if configuration.authorizers.is_empty() {
        errors.push(field::required(&root, "at least one authorization mode must be defined"));
    }
    let (mut seen_types, mut seen_names) = (HashSet::new(), HashSet::new());
    for (index, entry) in configuration.authorizers.iter().enumerate() {
        let path = root.index(index);
        let (kind, name) = (entry.kind.as_str(), entry.name.as_str());
        let error = match kind {
            "" => Some(field::required(&path.child("type"), "")),
            _ if !TYPES.contains(&kind) => Some(field::not_supported(&path.child("type"), kind, TYPES)),
            _ if !seen_types.insert(kind) && kind != WEBHOOK => Some(field::duplicate(&path.child("type"), kind)),
            _ => None,
        };
        if let Some(error) = error {
            errors.push(error);
            continue;
        }
        let name_errors = names::is_dns1123_subdomain(name);
        if name.is_empty() {
            errors.push(field::required(&path.child("name"), ""));
        } else if !seen_names.insert(name) {
            errors.push(field::duplicate(&path.child("name"), name));
        } else if !name_errors.is_empty() {
            let reason = format!("authorizer name is invalid: {}", name_errors.join(", "));
            errors.push(field::invalid(&path.child("name"), name, reason));
        }
        match (&entry.webhook, kind == WEBHOOK) {
            (Some(webhook), true) => validate_webhook(webhook, &path, &mut errors),
            (None, true) => errors.push(field::required(&path.child("webhook"), "required when type=Webhook")),
            (Some(_), false) => {
                let reason = "may only be specified when type=Webhook";
                errors.push(field::invalid(&path.child("webhook"), "non-null", reason));
            }
            (None, false) => {}
        }
    }
    errors
}

fn validate_webhook(webhook: &WebhookConfiguration, path: &Path, errors: &mut ErrorList) {
    let mut invalid = |name: &str, value: Nanoseconds, reason: &str| {
        errors.push(field::invalid(&path.child(name), &duration::format(value.0), reason));
    };
    if webhook.timeout.0 > MAX_TIMEOUT || webhook.timeout.0 < 0 {
        invalid("timeout", webhook.timeout, "must be > 0s and <= 30s");
    }
    for (name, ttl) in [("authorizedTTL", webhook.authorized_ttl), ("unauthorizedTTL", webhook.unauthorized_ttl)] {
        if ttl.0 < 0 {
            invalid(name, ttl, "must be > 0s");
        }
    }
    if webhook.timeout == Nanoseconds::default() {
        errors.push(field::required(&path.child("timeout"), ""));
    }
    let mut one_of =
        |name: &str, value: &str, supported: &[&str], required_reason: Option<&str>| match (value, required_reason) {
            ("", None) => {}
            ("", Some(reason)) => errors.push(field::required(&path.child(name), reason)),
            _ if supported.contains(&value) => {}
            _ => errors.push(field::not_supported(&path.child(name), value, supported)),
        };
    one_of("subjectAccessReviewVersion", &webhook.subject_access_review_version, &["v1", "v1beta1"], Some(""));
    let required_reason = (!webhook.conditions().is_empty()).then_some("required if match conditions are specified");
    let condition_version = &webhook.match_condition_subject_access_review_version;
    one_of("matchConditionSubjectAccessReviewVersion", condition_version, &["v1"], required_reason);
    one_of("failurePolicy", &webhook.failure_policy, &["NoOpinion", "Deny"], Some(""));
    check_connection_info(&webhook.connection_info, &path.child("connectionInfo"), errors);
    if let Err(condition_errors) = Conditions::read(webhook.conditions(), path) {
        errors.extend(condition_errors);
    }
}

fn check_connection_info(info: &ConnectionInfo, path: &Path, errors: &mut ErrorList) {
    let file = info.kube_config_file.as_deref().filter(|file| !file.as_os_str().is_empty());
    let file_path = path.child("kubeConfigFile");
    match (info.kind.as_str(), file) {
        ("", _) => errors.push(field::required(&path.child("type"), "")),
        ("InClusterConfig", Some(file)) => {
            errors.push(field::invalid(&file_path, file, "can only be set when type=KubeConfigFile"));
        }
        // This does not work in upstream's API server either: there is no other server in the cluster to call.
        ("InClusterConfig", None) => {
            errors.push(field::invalid(
                &path.child("type"),
                &info.kind,
                "the API server cannot be its own authorization webhook",
            ));
        }
        ("KubeConfigFile", None) => errors.push(field::required(&file_path, "")),
        ("KubeConfigFile", Some(file)) => {
            if let Some(reason) = path_error(file) {
                errors.push(field::invalid(&file_path, file, reason));
            }
        }
        _ => {
            errors.push(field::not_supported(&path.child("type"), &info.kind, ["InClusterConfig", "KubeConfigFile"]));
        }
    }
}

/// Why a path is not a valid kubeconfig path.
fn path_error(file: &FilePath) -> Option<String> {
    if !file.is_absolute() {
        return Some("must be an absolute path".to_owned());
    }
    match std::fs::metadata(file) {
        Err(error) => Some(format!("error loading file: {error}")),
        Ok(metadata) => (!metadata.is_file()).then(|| "must be a regular file".to_owned()),
    }
}
