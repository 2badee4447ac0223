//! Validates the spec of a Job, in a Job or in the template of a CronJob.

use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::names;

use crate::check::JsonField;
use crate::core::pod_spec;

const MAX_PARALLELISM_INDEXED: i64 = 100_000;
const COMPLETIONS_SOFT_LIMIT: i64 = 100_000;
const MAX_PARALLELISM_HIGH_COMPLETIONS: i64 = 10_000;
const MAX_RULES: usize = 20;
const MAX_EXIT_CODES: usize = 255;
const MAX_MANAGED_BY_LEN: usize = 63;
const ACTIONS: [&str; 4] = ["Count", "FailIndex", "FailJob", "Ignore"];

/// Validates a spec, except for its selector.
pub(super) fn spec(spec: &JsonField<'_>, errors: &mut ErrorList) {
    for key in [
        "parallelism",
        "completions",
        "activeDeadlineSeconds",
        "backoffLimit",
        "ttlSecondsAfterFinished",
        "backoffLimitPerIndex",
        "maxFailedIndexes",
    ] {
        spec.validate_nonnegative(key, errors);
    }
    if spec.has("maxFailedIndexes") && !spec.has("backoffLimitPerIndex") {
        errors.push(field::required(&spec.path.child("backoffLimitPerIndex"), "when maxFailedIndexes is specified"));
    }
    validate_managed_by(spec, errors);
    spec.one_of("completionMode", &["NonIndexed", "Indexed"], errors);
    let indexed = spec.str("completionMode") == "Indexed";
    if indexed {
        self::validate_indexed(spec, errors);
    }
    if matches!(spec.str("completionMode"), "" | "NonIndexed") {
        for key in ["backoffLimitPerIndex", "maxFailedIndexes"] {
            if spec.has(key) {
                spec.invalid(key, "requires indexed completion mode", errors);
            }
        }
    }
    if let Some(policy) = spec.get_opt("podFailurePolicy") {
        validate_pod_failure_policy(spec, &policy, errors);
    }
    if let Some(policy) = spec.get_opt("successPolicy") {
        validate_success_policy(spec, &policy, indexed, errors);
    }
    if spec.has("podFailurePolicy") {
        spec.one_of("podReplacementPolicy", &["Failed"], errors);
    } else {
        spec.one_of("podReplacementPolicy", &["Failed", "TerminatingOrFailed"], errors);
    }
    let template = spec.get("template");
    errors.extend(pod_spec::validate_template(&template));
    let pod = template.get("spec");
    match pod.str("restartPolicy") {
        "" | "Always" => {
            errors.push(field::required(&pod.path.child("restartPolicy"), "valid values: \"OnFailure\", \"Never\""));
        }
        "OnFailure" if spec.has("podFailurePolicy") => {
            pod.invalid("restartPolicy", "only \"Never\" is supported when podFailurePolicy is specified", errors);
        }
        _ => pod.one_of("restartPolicy", &["OnFailure", "Never"], errors),
    }
}

fn validate_managed_by(spec: &JsonField<'_>, errors: &mut ErrorList) {
    let Some(manager) = spec.get_opt("managedBy") else { return };
    let text = manager.text();
    if text.is_empty() {
        errors.push(field::required(&manager.path, ""));
    } else {
        match text.split_once('/') {
            Some((domain, path)) if !domain.is_empty() && !path.is_empty() => {
                errors.extend(
                    names::is_dns1123_subdomain(domain).into_iter().map(|m| field::invalid(&manager.path, domain, m)),
                );
                let is_valid_path = path.chars().all(|c| c.is_ascii_alphanumeric() || "/-._~%!$&'()*+,;=:".contains(c));
                if !is_valid_path {
                    errors.push(field::invalid(
                        &manager.path,
                        path,
                        names::regex_error("Invalid path", r"[A-Za-z0-9/\-._~%!$&'()*+,;=:]+", &[]),
                    ));
                }
            }
            _ => errors.push(field::invalid(
                &manager.path,
                text,
                "must be a domain-prefixed path (such as \"acme.io/foo\")",
            )),
        }
    }
    if text.len() > MAX_MANAGED_BY_LEN {
        errors.push(field::too_long(&manager.path, MAX_MANAGED_BY_LEN));
    }
}

fn validate_indexed(spec: &JsonField<'_>, errors: &mut ErrorList) {
    let (parallelism, completions, max_failed) =
        (spec.int("parallelism"), spec.opt_int("completions"), spec.opt_int("maxFailedIndexes"));
    if completions.is_none() {
        errors.push(field::required(&spec.path.child("completions"), "when completion mode is Indexed"));
    }
    if parallelism > MAX_PARALLELISM_INDEXED {
        let detail = format!("must be less than or equal to {MAX_PARALLELISM_INDEXED} when completion mode is Indexed");
        spec.invalid("parallelism", detail, errors);
    }
    if let (Some(completions), Some(max_failed)) = (completions, max_failed)
        && max_failed > completions
    {
        spec.invalid("maxFailedIndexes", "must be less than or equal to completions", errors);
    }
    if max_failed.is_some_and(|f| f > COMPLETIONS_SOFT_LIMIT) {
        spec.invalid("maxFailedIndexes", format!("must be less than or equal to {COMPLETIONS_SOFT_LIMIT}"), errors);
    }
    if completions.is_some_and(|c| c > COMPLETIONS_SOFT_LIMIT) && spec.has("backoffLimitPerIndex") {
        let condition =
            format!("when completions are above {COMPLETIONS_SOFT_LIMIT} and used with backoff limit per index");
        if max_failed.is_none() {
            let detail = format!("must be specified when completions is above {COMPLETIONS_SOFT_LIMIT}");
            errors.push(field::required(&spec.path.child("maxFailedIndexes"), detail));
        }
        if parallelism > MAX_PARALLELISM_HIGH_COMPLETIONS {
            spec.invalid(
                "parallelism",
                format!("must be less than or equal to {MAX_PARALLELISM_HIGH_COMPLETIONS} {condition}"),
                errors,
            );
        }
        if max_failed.is_some_and(|f| f > MAX_PARALLELISM_HIGH_COMPLETIONS) {
            spec.invalid(
                "maxFailedIndexes",
                format!("must be less than or equal to {MAX_PARALLELISM_HIGH_COMPLETIONS} {condition}"),
                errors,
            );
        }
    }
}

fn validate_pod_failure_policy(spec: &JsonField<'_>, policy: &JsonField<'_>, errors: &mut ErrorList) {
    let rules = policy.list("rules");
    if rules.len() > MAX_RULES {
        errors.push(field::too_many(&policy.path.child("rules"), rules.len(), MAX_RULES));
    }
    let pod = spec.get("template").get("spec");
    let names: Vec<&str> =
        ["containers", "initContainers"].iter().flat_map(|l| pod.list(l)).map(|c| c.str("name")).collect();
    for rule in rules {
        match rule.str("action") {
            "" => errors
                .push(field::required(&rule.path.child("action"), format!("valid values: {}", quoted_list(&ACTIONS)))),
            "FailIndex" if !spec.has("backoffLimitPerIndex") => {
                rule.invalid("action", "requires the backoffLimitPerIndex to be set", errors);
            }
            _ => rule.one_of("action", &ACTIONS, errors),
        }
        if let Some(codes) = rule.get_opt("onExitCodes") {
            validate_exit_codes(&codes, &names, errors);
        }
        validate_pod_conditions(&rule, errors);
        let detail = match (rule.has("onExitCodes"), !rule.is_empty("onPodConditions")) {
            (true, true) => "specifying both OnExitCodes and OnPodConditions is not supported",
            (false, false) => "specifying one of OnExitCodes and OnPodConditions is required",
            _ => continue,
        };
        errors.push(invalid_without_value(&rule, detail));
    }
}

/// An error that does not print the value.
fn invalid_without_value(node: &JsonField<'_>, detail: &str) -> field::Error {
    let mut error = field::invalid(&node.path, "", detail);
    error.bad_value = None;
    error
}

fn quoted_list(values: &[&str]) -> String {
    format!("[{}]", values.iter().map(|v| format!("{v:?}")).collect::<Vec<_>>().join(" "))
}

fn validate_pod_conditions(rule: &JsonField<'_>, errors: &mut ErrorList) {
    const STATUS: [&str; 3] = ["False", "True", "Unknown"];
    let patterns = rule.list("onPodConditions");
    if patterns.len() > MAX_RULES {
        errors.push(field::too_many(&rule.path.child("onPodConditions"), patterns.len(), MAX_RULES));
    }
    for pattern in patterns {
        pattern.validate_name("type", names::is_qualified_name, errors);
        if pattern.is_empty("status") {
            errors.push(field::required(
                &pattern.path.child("status"),
                format!("valid values: {}", quoted_list(&STATUS)),
            ));
        } else {
            pattern.one_of("status", &STATUS, errors);
        }
    }
}

fn validate_exit_codes(codes: &JsonField<'_>, containers: &[&str], errors: &mut ErrorList) {
    const OPERATORS: [&str; 2] = ["In", "NotIn"];
    if codes.is_empty("operator") {
        errors
            .push(field::required(&codes.path.child("operator"), format!("valid values: {}", quoted_list(&OPERATORS))));
    } else {
        codes.one_of("operator", &OPERATORS, errors);
    }
    if codes.get_opt("containerName").is_some_and(|n| !containers.contains(&n.text())) {
        let detail = "must be one of the container or initContainer names in the pod template";
        codes.invalid("containerName", detail, errors);
    }
    let values = codes.list("values");
    if values.is_empty() {
        codes.invalid("values", "at least one value is required", errors);
    } else if values.len() > MAX_EXIT_CODES {
        errors.push(field::too_many(&codes.path.child("values"), values.len(), MAX_EXIT_CODES));
    }
    let mut seen: Vec<i64> = Vec::new();
    let mut ordered = true;
    for value in &values {
        let code = value.value.as_i64().unwrap_or_default();
        if codes.str("operator") == "In" && code == 0 {
            errors.push(field::invalid(&value.path, &code, "must not be 0 for the In operator"));
        }
        if seen.contains(&code) {
            errors.push(field::duplicate(&value.path, &code));
        }
        ordered &= seen.last().is_none_or(|last| *last <= code);
        seen.push(code);
    }
    if !ordered {
        codes.invalid("values", "must be ordered", errors);
    }
}

fn validate_success_policy(spec: &JsonField<'_>, policy: &JsonField<'_>, indexed: bool, errors: &mut ErrorList) {
    let rules = policy.list("rules");
    if !indexed {
        let detail = "requires indexed completion mode";
        errors.push(field::invalid(&policy.path, policy.value, detail));
        return;
    }
    if rules.is_empty() {
        policy.required_with_detail(
            "rules",
            "at least one rules must be specified when the successPolicy is specified",
            errors,
        );
    }
    if rules.len() > MAX_RULES {
        errors.push(field::too_many(&policy.path.child("rules"), rules.len(), MAX_RULES));
    }
    let completions = spec.int("completions");
    for rule in rules {
        let (indexes, count) = (rule.get_opt("succeededIndexes"), rule.opt_int("succeededCount"));
        if indexes.is_none() && count.is_none() {
            errors.push(field::required(
                &rule.path,
                "at least one of succeededCount or succeededIndexes must be specified",
            ));
        }
        let mut total = indexes.as_ref().map(|_| 0);
        if let Some(indexes) = &indexes {
            match super::indexes::count(indexes.text(), completions) {
                Ok(number) => total = Some(number),
                Err(error) => {
                    rule.invalid("succeededIndexes", format!("error parsing succeededIndexes: {error}"), errors)
                }
            }
        }
        rule.validate_nonnegative("succeededCount", errors);
        let Some(count) = count else { continue };
        if count > completions {
            let detail = format!("must be less than or equal to {completions} (the number of specified completions)");
            rule.invalid("succeededCount", detail, errors);
        }
        if let Some(total) = total.filter(|t| count > *t) {
            let detail = format!(
                "must be less than or equal to {total} (the number of indexes in the specified succeededIndexes field)"
            );
            rule.invalid("succeededCount", detail, errors);
        }
    }
}
