//! Validates an AuthorizationConfiguration, with the messages of upstream's `ValidateAuthorizationConfiguration`.

use std::collections::HashSet;
use std::path::Path as FilePath;

use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::path::Path;
use trireme_machinery::{duration, names};

use super::{Configuration, ConnectionInfo, Hook, Nanoseconds, SECOND, TYPES, WEBHOOK};
use crate::auth::webhook::Conditions;

/// The maximum timeout for one attempt.
const MAX_TIMEOUT: i64 = 30 * SECOND;

/// All validation errors.
pub(super) fn all(configuration: &Configuration) -> ErrorList {
    let (list, mut errors) = (Path::new("authorizers"), ErrorList::new());
    if configuration.authorizers.is_empty() {
        errors.push(field::required(&list, "at least one authorization mode must be defined"));
    }
    let (mut types, mut seen) = (HashSet::new(), HashSet::new());
    for (index, entry) in configuration.authorizers.iter().enumerate() {
        let at = list.index(index);
        let (kind, name) = (entry.kind.as_str(), entry.name.as_str());
        let wrong = match kind {
            "" => Some(field::required(&at.child("type"), "")),
            _ if !TYPES.contains(&kind) => Some(field::not_supported(&at.child("type"), kind, TYPES)),
            _ if !types.insert(kind) && kind != WEBHOOK => Some(field::duplicate(&at.child("type"), kind)),
            _ => None,
        };
        if let Some(wrong) = wrong {
            errors.push(wrong);
            continue;
        }
        let problems = names::is_dns1123_subdomain(name);
        if name.is_empty() {
            errors.push(field::required(&at.child("name"), ""));
        } else if !seen.insert(name) {
            errors.push(field::duplicate(&at.child("name"), name));
        } else if !problems.is_empty() {
            let reason = format!("authorizer name is invalid: {}", problems.join(", "));
            errors.push(field::invalid(&at.child("name"), name, reason));
        }
        match (&entry.webhook, kind == WEBHOOK) {
            (Some(hook), true) => check(hook, &at, &mut errors),
            (None, true) => errors.push(field::required(&at.child("webhook"), "required when type=Webhook")),
            (Some(_), false) => {
                let reason = "may only be specified when type=Webhook";
                errors.push(field::invalid(&at.child("webhook"), "non-null", reason));
            }
            (None, false) => {}
        }
    }
    errors
}

fn check(hook: &Hook, at: &Path, errors: &mut ErrorList) {
    let mut wrong = |name: &str, length: Nanoseconds, reason: &str| {
        errors.push(field::invalid(&at.child(name), &duration::format(length.0), reason));
    };
    if hook.timeout.0 > MAX_TIMEOUT || hook.timeout.0 < 0 {
        wrong("timeout", hook.timeout, "must be > 0s and <= 30s");
    }
    for (name, ttl) in [("authorizedTTL", hook.authorized_ttl), ("unauthorizedTTL", hook.unauthorized_ttl)] {
        if ttl.0 < 0 {
            wrong(name, ttl, "must be > 0s");
        }
    }
    if hook.timeout == Nanoseconds::default() {
        errors.push(field::required(&at.child("timeout"), ""));
    }
    let mut one_of = |name: &str, value: &str, known: &[&str], missing: Option<&str>| match (value, missing) {
        ("", None) => {}
        ("", Some(reason)) => errors.push(field::required(&at.child(name), reason)),
        _ if known.contains(&value) => {}
        _ => errors.push(field::not_supported(&at.child(name), value, known)),
    };
    one_of("subjectAccessReviewVersion", &hook.subject_access_review_version, &["v1", "v1beta1"], Some(""));
    let missing = (!hook.conditions().is_empty()).then_some("required if match conditions are specified");
    let written_for = &hook.match_condition_subject_access_review_version;
    one_of("matchConditionSubjectAccessReviewVersion", written_for, &["v1"], missing);
    one_of("failurePolicy", &hook.failure_policy, &["NoOpinion", "Deny"], Some(""));
    check_connection_info(&hook.connection_info, &at.child("connectionInfo"), errors);
    if let Err(wrong) = Conditions::read(hook.conditions(), at) {
        errors.extend(wrong);
    }
}

fn check_connection_info(info: &ConnectionInfo, at: &Path, errors: &mut ErrorList) {
    let file = info.kube_config_file.as_deref().filter(|file| !file.as_os_str().is_empty());
    let at_file = at.child("kubeConfigFile");
    match (info.kind.as_str(), file) {
        ("", _) => errors.push(field::required(&at.child("type"), "")),
        ("InClusterConfig", Some(file)) => {
            errors.push(field::invalid(&at_file, file, "can only be set when type=KubeConfigFile"));
        }
        // This does not work in upstream's API server either: there is no other server in the cluster to call.
        ("InClusterConfig", None) => {
            errors.push(field::invalid(
                &at.child("type"),
                &info.kind,
                "the API server cannot be its own authorization webhook",
            ));
        }
        ("KubeConfigFile", None) => errors.push(field::required(&at_file, "")),
        ("KubeConfigFile", Some(file)) => {
            if let Some(reason) = path_error(file) {
                errors.push(field::invalid(&at_file, file, reason));
            }
        }
        _ => {
            errors.push(field::not_supported(&at.child("type"), &info.kind, ["InClusterConfig", "KubeConfigFile"]));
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
        Ok(found) => (!found.is_file()).then(|| "must be a regular file".to_owned()),
    }
}
