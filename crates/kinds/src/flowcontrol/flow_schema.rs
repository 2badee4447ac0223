//! FlowSchema (v1 of flowcontrol.apiserver.k8s.io).

use crate::check::{JsonField, go_json_object};
use serde_json::Value;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::go;
use trireme_machinery::meta;
use trireme_machinery::names;

use crate::definition::Definition;
use crate::table::{AGE, NAME, TableColumn, column, field, literal};
use crate::{cells, json};

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("flowcontrol.apiserver.k8s.io", "v1", "FlowSchema", "flowschemas")
        .cluster_scoped()
        .tracks_generation()
        .status(super::status::strategy())
        .table(TABLE)
        .validator(validate)
}

/// The columns of `kubectl get`.
static TABLE: &[TableColumn] = &[
    NAME,
    column("PriorityLevel", "string", field("flowcontrol.v1.PriorityLevelConfigurationReference", "name"), |o, _| {
        cells::text(o, "spec.priorityLevelConfiguration.name")
    }),
    column("MatchingPrecedence", "string", field("flowcontrol.v1.FlowSchemaSpec", "matchingPrecedence"), |o, _| {
        cells::number(o, "spec.matchingPrecedence")
    }),
    column("DistinguisherMethod", "string", field("flowcontrol.v1.FlowSchemaSpec", "distinguisherMethod"), |o, _| {
        cells::text_or(o, "spec.distinguisherMethod.type", "<none>")
    }),
    AGE,
    column("MissingPL", "string", literal("references a broken or non-existent PriorityLevelConfiguration"), |o, _| {
        dangling_status(o).into()
    }),
];

fn dangling_status(schema: &Value) -> &str {
    let condition = json::list(schema, "status.conditions").iter().find(|c| c["type"] == "Dangling");
    condition.map_or("?", |c| json::str(c, "status"))
}

const VERBS: &[&str] = &["create", "delete", "deletecollection", "get", "list", "patch", "proxy", "update", "watch"];
const MAX_PRECEDENCE: i64 = 10_000;

fn validate(obj: &Value, errors: &mut ErrorList) {
    let spec = JsonField::field(obj, "spec");
    let precedence = spec.int("matchingPrecedence");
    if precedence <= 0 {
        spec.invalid("matchingPrecedence", "must be a positive value", errors);
    }
    if precedence > MAX_PRECEDENCE {
        spec.invalid("matchingPrecedence", format!("must not be greater than {MAX_PRECEDENCE}"), errors);
    }
    if precedence == 1 && meta::name(obj) != "exempt" {
        let detail = "only the schema named 'exempt' may have matchingPrecedence 1";
        spec.invalid("matchingPrecedence", detail, errors);
    }
    if let Some(method) = spec.get_opt("distinguisherMethod")
        && !matches!(method.str("type"), "ByNamespace" | "ByUser")
    {
        let ty = method.str("type");
        let formatted = go_json_object([("Type", go::json(&ty.into()))]);
        let supported = ["ByNamespace", "ByUser"];
        errors.push(field::not_supported(&method.path.child("type"), ty, supported).with_formatted_value(formatted));
    }
    let level = spec.get("priorityLevelConfiguration");
    if level.required_with_detail("name", "must reference a priority level", errors) {
        level.validate_name("name", names::is_dns1123_subdomain, errors);
    }
    for rule in spec.list("rules") {
        rule.required_with_detail("subjects", "subjects must contain at least one value", errors);
        rule.list("subjects").iter().for_each(|s| validate_subject(s, errors));
        if rule.is_empty("resourceRules") && rule.is_empty("nonResourceRules") {
            let detail = "at least one of resourceRules and nonResourceRules has to be non-empty";
            errors.push(field::required(&rule.path, detail));
        }
        rule.list("resourceRules").iter().for_each(|r| validate_resource_rule(r, errors));
        rule.list("nonResourceRules").iter().for_each(|r| validate_non_resource_rule(r, errors));
    }
}

fn validate_subject(subject: &JsonField<'_>, errors: &mut ErrorList) {
    const KINDS: &[(&str, &str)] = &[("Group", "group"), ("ServiceAccount", "serviceAccount"), ("User", "user")];
    let kind = subject.str("kind");
    let Some((_, member)) = KINDS.iter().find(|(k, _)| *k == kind) else {
        errors.push(field::not_supported(&subject.path.child("kind"), kind, ["Group", "ServiceAccount", "User"]));
        return;
    };
    match subject.get_opt(member) {
        None => {
            let detail = format!("{member} is required when subject kind is '{kind}'");
            errors.push(field::required(&subject.path.child(member), detail));
        }
        Some(reference) => {
            reference.required("name", errors);
            if *member == "serviceAccount" {
                if !matches!(reference.str("name"), "" | "*") {
                    reference.validate_name("name", names::is_dns1123_subdomain, errors);
                }
                if reference.required_with_detail("namespace", "must specify namespace for service account", errors) {
                    reference.validate_name("namespace", names::is_dns1123_label, errors);
                }
            }
        }
    }
    for (other, key) in KINDS.iter().filter(|(k, _)| *k != kind) {
        subject.forbidden(key, &format!("{key} is forbidden when subject kind is not '{other}'"), errors);
    }
}

fn check_wildcard(rule: &JsonField<'_>, key: &str, noun: &str, errors: &mut ErrorList) -> bool {
    let list = rule.list(key);
    let has_wildcard = list.iter().any(|item| item.text() == "*");
    if has_wildcard && list.len() > 1 {
        rule.invalid(key, format!("if '*' is present, must not specify other {noun}"), errors);
    }
    has_wildcard
}

fn validate_verbs(rule: &JsonField<'_>, errors: &mut ErrorList) {
    if !rule.required_with_detail("verbs", "verbs must contain at least one value", errors) {
        return;
    }
    let all_supported = rule.list("verbs").iter().all(|v| VERBS.contains(&v.text()));
    if !check_wildcard(rule, "verbs", "verbs", errors) && !all_supported {
        errors.push(field::not_supported(&rule.path.child("verbs"), rule.get("verbs").value, VERBS));
    }
}

fn validate_resource_rule(rule: &JsonField<'_>, errors: &mut ErrorList) {
    validate_verbs(rule, errors);
    if rule.required_with_detail("apiGroups", "resource rules must supply at least one api group", errors) {
        check_wildcard(rule, "apiGroups", "api groups", errors);
    }
    if rule.required_with_detail("resources", "resource rules must supply at least one resource", errors) {
        check_wildcard(rule, "resources", "resources", errors);
    }
    if rule.is_empty("namespaces") && !rule.is_true("clusterScope") {
        let detail = "resource rules that are not cluster scoped must supply at least one namespace";
        rule.required_with_detail("namespaces", detail, errors);
    } else if !check_wildcard(rule, "namespaces", "namespaces", errors) {
        for namespace in rule.list("namespaces") {
            let messages = names::is_dns1123_label(namespace.text());
            errors.extend(messages.into_iter().map(|m| {
                let detail = format!("each member of this list must be '*' or a DNS-1123 label; {m}");
                field::invalid(&namespace.path, namespace.text(), detail)
            }));
        }
    }
}

fn validate_non_resource_rule(rule: &JsonField<'_>, errors: &mut ErrorList) {
    validate_verbs(rule, errors);
    let has_urls =
        rule.required_with_detail("nonResourceURLs", "nonResourceURLs must contain at least one value", errors);
    if !has_urls || check_wildcard(rule, "nonResourceURLs", "non-resource URLs", errors) {
        return;
    }
    for url in rule.list("nonResourceURLs") {
        let text = url.text();
        let stars = text.matches('*').count();
        let detail = match text {
            "" => "must not be empty",
            "/" => continue,
            _ if !text.starts_with('/') => "must start with slash",
            _ if text.contains(' ') => "must not contain white-space",
            _ if text.contains("//") => "must not contain double slash",
            _ if stars > 1 || (stars == 1 && !text.ends_with("/*")) => "wildcard can only do suffix matching",
            _ => continue,
        };
        errors.push(field::invalid(&url.path, text, detail));
    }
}
