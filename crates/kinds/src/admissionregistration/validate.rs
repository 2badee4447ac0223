//! Validates admission webhooks and policies.

use std::collections::HashSet;

use serde_json::Value;
use trireme_cel::{Type, is_keyword};
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::names;
use trireme_machinery::path::Path;

use super::expressions::Environment;
use crate::check::JsonField;

const OPERATIONS: &[&str] = &["*", "CONNECT", "CREATE", "DELETE", "UPDATE"];
const MUTATING_OPERATIONS: &[&str] = &["*", "CONNECT", "CREATE", "UPDATE"];
const REVIEW_VERSIONS: &[&str] = &["v1", "v1beta1"];
const MAX_CONDITIONS: usize = 64;
const URL_FORMAT_HINT: &str = "; desired format: https://host[/path]";

/// Validates a list of webhooks.
pub(super) fn webhooks(obj: &Value, mutating: bool, errors: &mut ErrorList) {
    let mut seen = HashSet::new();
    for hook in JsonField::root(obj).list("webhooks") {
        validate_webhook(&hook, mutating, errors);
        validate_review_versions(&hook.get("admissionReviewVersions"), errors);
        let name = hook.str("name");
        if !name.is_empty() && seen.contains(&name) {
            errors.push(field::duplicate(&hook.path.child("name"), name));
        }
        seen.insert(name);
    }
}

fn validate_webhook(hook: &JsonField<'_>, mutating: bool, errors: &mut ErrorList) {
    validate_qualified_name(&hook.path.child("name"), hook.str("name"), errors);
    hook.list("rules").iter().for_each(|r| validate_rule(r, errors));
    hook.one_of("failurePolicy", &["Fail", "Ignore"], errors);
    hook.one_of("matchPolicy", &["Equivalent", "Exact"], errors);
    if hook.has("sideEffects") {
        hook.one_of("sideEffects", &["None", "NoneOnDryRun"], errors);
    } else {
        errors.push(field::required(&hook.path.child("sideEffects"), "must specify one of None, NoneOnDryRun"));
    }
    if hook.opt_int("timeoutSeconds").is_some_and(|n| !(1..=30).contains(&n)) {
        hook.invalid("timeoutSeconds", "the timeout value must be between 1 and 30 seconds", errors);
    }
    for key in ["namespaceSelector", "objectSelector"] {
        hook.validate_selector(key, errors);
    }
    if mutating {
        hook.one_of("reinvocationPolicy", &["IfNeeded", "Never"], errors);
    }
    let config = hook.get("clientConfig");
    match (config.get_opt("url"), config.get_opt("service")) {
        (Some(url), None) => webhook_url(&url, errors),
        (None, Some(service)) => webhook_service(&service, errors),
        _ => errors.push(field::required(&config.path, "exactly one of url or service is required")),
    }
    validate_match_conditions(&hook.get("matchConditions"), false, errors);
}

fn validate_qualified_name(at: &Path, name: &str, errors: &mut ErrorList) {
    if name.is_empty() {
        errors.push(field::required(at, ""));
        return;
    }
    let messages = names::is_dns1123_subdomain(name);
    if !messages.is_empty() {
        errors.push(field::invalid(at, name, messages.join(",")));
    } else if name.split('.').count() < 3 {
        errors.push(field::invalid(at, name, "should be a domain with at least three segments separated by dots"));
    }
}

fn validate_review_versions(versions: &JsonField<'_>, errors: &mut ErrorList) {
    let items = versions.items();
    if items.is_empty() {
        errors.push(field::required(&versions.path, "must specify one of v1, v1beta1"));
        return;
    }
    let mut seen = HashSet::new();
    for version in &items {
        let text = version.text();
        if seen.contains(&text) {
            errors.push(field::invalid(&version.path, text, "duplicate version"));
            continue;
        }
        seen.insert(text);
        version.validate_value(names::is_dns1035_label, errors);
    }
    if !seen.iter().any(|v| REVIEW_VERSIONS.contains(v)) {
        errors.push(field::invalid(&versions.path, versions.value, "must include at least one of v1, v1beta1"));
    }
}

/// Validates the URL of a webhook outside the cluster.
pub(crate) fn webhook_url(url: &JsonField<'_>, errors: &mut ErrorList) {
    let text = url.text();
    let (scheme, rest) = text.split_once("://").unwrap_or(("", ""));
    let (rest, fragment) = rest.split_once('#').unwrap_or((rest, ""));
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let authority = rest.split('/').next().unwrap_or_default();
    let (user, host) = authority.rsplit_once('@').unwrap_or(("", authority));
    let mut invalid_if = |condition: bool, value: &str, detail: &str| {
        if condition {
            errors.push(field::invalid(&url.path, value, detail));
        }
    };
    invalid_if(scheme != "https", scheme, &format!("'https' is the only allowed URL scheme{URL_FORMAT_HINT}"));
    invalid_if(host.is_empty(), host, &format!("host must be specified{URL_FORMAT_HINT}"));
    invalid_if(!user.is_empty(), user, "user information is not permitted in the URL");
    invalid_if(!fragment.is_empty(), fragment, "fragments are not permitted in the URL");
    invalid_if(!query.is_empty(), query, "query parameters are not permitted in the URL");
}

/// Validates the port of a Service that the API server calls.
pub(crate) fn service_port(service: &JsonField<'_>, errors: &mut ErrorList) {
    let messages = names::is_port_number(service.int("port"));
    if !messages.is_empty() {
        let detail = format!("port is not valid: {}", messages.join(", "));
        errors.push(field::invalid(&service.path.child("port"), &service.int("port"), detail));
    }
}

/// Validates a webhook's Service reference.
pub(crate) fn webhook_service(service: &JsonField<'_>, errors: &mut ErrorList) {
    service.required("name", errors);
    service.required("namespace", errors);
    service_port(service, errors);
    let path = service.str("path");
    if path.is_empty() || path == "/" {
        return;
    }
    let at = service.path.child("path");
    if path == "//" {
        errors.push(field::invalid(&at, path, "segment[0] may not be empty"));
        return;
    }
    if !path.starts_with('/') {
        errors.push(field::invalid(&at, path, "must start with a '/'"));
    }
    let inner = path.get(1..).unwrap_or_default();
    let inner = inner.strip_suffix('/').unwrap_or(inner);
    for (i, segment) in inner.split('/').enumerate() {
        if segment.is_empty() {
            errors.push(field::invalid(&at, path, format!("segment[{i}] may not be empty")));
            continue;
        }
        let messages = names::is_dns1123_subdomain(segment);
        errors.extend(messages.into_iter().map(|m| field::invalid(&at, path, format!("segment[{i}]: {m}"))));
    }
}

fn validate_match_conditions(conditions: &JsonField<'_>, has_params: bool, errors: &mut ErrorList) {
    let items = conditions.items();
    let env = (!items.is_empty()).then(|| Environment::new(has_params).with_authorizer());
    if items.len() > MAX_CONDITIONS {
        errors.push(field::too_many(&conditions.path, items.len(), MAX_CONDITIONS));
    }
    let mut seen = HashSet::new();
    for condition in items {
        match (condition.str("expression").trim(), &env) {
            ("", _) | (_, None) => errors.push(field::required(&condition.path.child("expression"), "")),
            (expression, Some(env)) => {
                if let Err(detail) = env.compile(expression, &[Type::Bool]) {
                    errors.push(field::invalid(&condition.path.child("expression"), expression, detail));
                }
            }
        }
        condition.required_name("name", names::is_qualified_name, errors);
        let name = condition.str("name");
        if !name.is_empty() && seen.contains(&name) {
            errors.push(field::duplicate(&condition.path.child("name"), name));
        }
        seen.insert(name);
    }
}

fn validate_rule(rule: &JsonField<'_>, errors: &mut ErrorList) {
    rule.required("operations", errors);
    validate_wildcard(rule, "operations", "operations", errors);
    for operation in rule.list("operations").iter().filter(|o| !OPERATIONS.contains(&o.text())) {
        errors.push(field::not_supported(&operation.path, operation.text(), OPERATIONS));
    }
    rule.required("apiGroups", errors);
    validate_wildcard(rule, "apiGroups", "API groups", errors);
    rule.required("apiVersions", errors);
    validate_wildcard(rule, "apiVersions", "API versions", errors);
    for version in rule.list("apiVersions").iter().filter(|v| v.text().is_empty()) {
        errors.push(field::required(&version.path, ""));
    }
    validate_resources(rule, errors);
    rule.one_of("scope", &["*", "Cluster", "Namespaced"], errors);
}

/// A `*` matches everything, so it must be the only entry.
fn validate_wildcard(rule: &JsonField<'_>, key: &str, noun: &str, errors: &mut ErrorList) {
    let list = rule.list(key);
    if list.len() > 1 && list.iter().any(|item| item.text() == "*") {
        rule.invalid(key, format!("if '*' is present, must not specify other {noun}"), errors);
    }
}

fn validate_resources(rule: &JsonField<'_>, errors: &mut ErrorList) {
    rule.required("resources", errors);
    let items = rule.list("resources");
    let (mut with_any_subresource, mut with_any_resource) = (Vec::new(), Vec::new());
    let mut has_bare_resource = false;
    for node in &items {
        let text = node.text();
        if text.is_empty() {
            errors.push(field::required(&node.path, ""));
            continue;
        }
        let Some((resource, sub)) = text.split_once('/') else {
            has_bare_resource = text != "*";
            continue;
        };
        if with_any_subresource.contains(&resource) {
            let detail = format!("if '{resource}/*' is present, must not specify {text}");
            errors.push(field::invalid(&node.path, text, detail));
        }
        if with_any_resource.contains(&sub) {
            let detail = format!("if '*/{sub}' is present, must not specify {text}");
            errors.push(field::invalid(&node.path, text, detail));
        }
        if sub == "*" {
            with_any_subresource.push(resource);
        }
        if resource == "*" {
            with_any_resource.push(sub);
        }
    }
    let has = |text: &str| items.iter().any(|node| node.text() == text);
    if items.len() > 1 && has("*/*") {
        rule.invalid("resources", "if '*/*' is present, must not specify other resources", errors);
    }
    if has("*") && has_bare_resource {
        let detail = "if '*' is present, must not specify other resources without subresources";
        rule.invalid("resources", detail, errors);
    }
}

/// Validates the match criteria of a policy or binding.
pub(super) fn match_resources(criteria: &JsonField<'_>, errors: &mut ErrorList) {
    if criteria.has("matchPolicy") {
        criteria.one_of("matchPolicy", &["Equivalent", "Exact"], errors);
    } else {
        errors.push(field::required(&criteria.path.child("matchPolicy"), ""));
    }
    for key in ["namespaceSelector", "objectSelector"] {
        if criteria.has(key) {
            criteria.validate_selector(key, errors);
        } else {
            errors.push(field::required(&criteria.path.child(key), ""));
        }
    }
    for list in ["resourceRules", "excludeResourceRules"] {
        for rule in criteria.list(list) {
            let mut seen = HashSet::new();
            for name in rule.list("resourceNames") {
                name.validate_value(names::is_path_segment, errors);
                if seen.contains(&name.text()) {
                    errors.push(field::duplicate(&name.path, name.text()));
                }
                seen.insert(name.text());
            }
            validate_rule(&rule, errors);
        }
    }
}

/// A mutating policy may not match DELETE.
pub(super) fn mutating_operations(criteria: &JsonField<'_>, errors: &mut ErrorList) {
    let at = criteria.path.child("resourceRules").child("operations");
    for rule in criteria.list("resourceRules") {
        for operation in rule.list("operations").iter().filter(|o| !MUTATING_OPERATIONS.contains(&o.text())) {
            errors.push(field::not_supported(&at, operation.text(), MUTATING_OPERATIONS));
        }
    }
}

/// Validates the fields common to both policy kinds. Returns the CEL environment for the policy's validations or
/// mutations.
pub(super) fn policy(spec: &JsonField<'_>, mutating: bool, errors: &mut ErrorList) -> Environment {
    if spec.has("failurePolicy") {
        spec.one_of("failurePolicy", &["Fail", "Ignore"], errors);
    } else {
        errors.push(field::required(&spec.path.child("failurePolicy"), ""));
    }
    if let Some(kind) = spec.get_opt("paramKind") {
        validate_param_kind(&kind, errors);
    }
    match spec.get_opt("matchConstraints") {
        None => errors.push(field::required(&spec.path.child("matchConstraints"), "")),
        Some(constraints) => {
            match_resources(&constraints, errors);
            constraints.required("resourceRules", errors);
            if mutating {
                mutating_operations(&constraints, errors);
            }
        }
    }
    let has_params = spec.has("paramKind");
    validate_match_conditions(&spec.get("matchConditions"), has_params, errors);
    let mut env = Environment::new(has_params).with_authorizer();
    if mutating {
        env = env.with_patches();
    }
    for variable in spec.list("variables") {
        let name = variable.str("name");
        if name.trim().is_empty() {
            errors.push(field::required(&variable.path.child("name"), "name is not specified"));
        } else if !is_identifier(name) {
            variable.invalid("name", "must be a valid CEL identifier", errors);
        }
        let ty = expression(&variable, "expression", &env, &[], "expression is not specified", errors);
        env = env.with_variable(name, ty);
    }
    env
}

/// Requires an expression with one of the `expected` types, and returns its type.
pub(super) fn expression(
    parent: &JsonField<'_>,
    key: &str,
    env: &Environment,
    expected: &[Type],
    missing_detail: &str,
    errors: &mut ErrorList,
) -> Type {
    let text = parent.str(key);
    if text.trim().is_empty() {
        errors.push(field::required(&parent.path.child(key), missing_detail));
        return Type::Dyn;
    }
    match env.compile(text, expected) {
        Ok(expression) => expression.output().clone(),
        Err(detail) => {
            parent.invalid(key, detail, errors);
            Type::Dyn
        }
    }
}

fn is_identifier(name: &str) -> bool {
    names::is_c_identifier(name).is_empty() && !is_keyword(name)
}

fn validate_param_kind(kind: &JsonField<'_>, errors: &mut ErrorList) {
    if kind.required("apiVersion", errors) {
        let at = kind.path.child("apiVersion");
        let text = kind.str("apiVersion");
        let (group, version) = text.split_once('/').unwrap_or(("", text));
        if version.contains('/') {
            errors.push(field::invalid(&at, text, format!("unexpected GroupVersion string: {text}")));
        } else {
            let mut report = |value: &str, messages: Vec<String>| {
                if !messages.is_empty() {
                    errors.push(field::invalid(&at, value, messages.join(",")));
                }
            };
            if !group.is_empty() {
                report(group, names::is_dns1123_subdomain(group));
            }
            if version.is_empty() {
                report(text, vec!["version must be specified".to_owned()]);
            } else {
                report(version, names::is_dns1035_label(version));
            }
        }
    }
    if kind.required("kind", errors) {
        let messages = names::is_dns1035_label(&kind.str("kind").to_lowercase());
        if !messages.is_empty() {
            let detail = format!("may have mixed case, but should otherwise match: {}", messages.join(","));
            kind.invalid("kind", detail, errors);
        }
    }
}

/// Validates the fields common to both binding kinds.
pub(super) fn binding(spec: &JsonField<'_>, errors: &mut ErrorList) {
    spec.required_name("policyName", names::is_dns1123_subdomain, errors);
    if let Some(reference) = spec.get_opt("paramRef") {
        validate_param_ref(&reference, errors);
    }
    if let Some(criteria) = spec.get_opt("matchResources") {
        match_resources(&criteria, errors);
    }
}

fn validate_param_ref(reference: &JsonField<'_>, errors: &mut ErrorList) {
    const EXCLUSIVE: &str = "name and selector are mutually exclusive";
    let has_name = !reference.is_empty("name");
    if has_name {
        reference.validate_name("name", names::is_path_segment, errors);
    }
    if reference.has("selector") {
        reference.validate_selector("selector", errors);
        if has_name {
            errors.push(field::forbidden(&reference.path.child("name"), EXCLUSIVE));
            errors.push(field::forbidden(&reference.path.child("selector"), EXCLUSIVE));
        }
    } else if !has_name {
        errors.push(field::required(&reference.path, "one of name or selector must be specified"));
    }
    reference.required_one_of("parameterNotFoundAction", &["Deny", "Allow"], errors);
}
