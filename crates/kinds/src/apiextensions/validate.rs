//! Validates a CustomResourceDefinition.
//!
//! Upstream hoists fields that are equal in all versions, and reports their errors there: `spec.validation` instead of
//! `spec.versions[0].schema`.

use std::collections::HashSet;

use serde_json::Value;
use trireme_cel::Interrupt;
use trireme_machinery::conditions;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::go;
use trireme_machinery::names;

use super::props::Props;
use super::{approval, ca_bundle, default_values, rules, schema, structural};
use crate::admissionregistration::validate::{webhook_service, webhook_url};
use crate::check::{JsonField, go_json_object, validate_immutable};

const COLUMN_TYPES: [&str; 5] = ["boolean", "date", "integer", "number", "string"];
const COLUMN_FORMATS: [&str; 8] = ["byte", "date", "date-time", "double", "float", "int32", "int64", "password"];
/// The condition that is true once a definition's names are accepted and it is served.
const ESTABLISHED: &str = "Established";
const MAX_SELECTABLE_FIELDS: usize = 8;
/// The ConversionReview versions that upstream supports.
const REVIEW_VERSIONS: [&str; 2] = ["v1", "v1beta1"];

/// Validates a new definition.
pub(super) fn create(definition: &Value, interrupt: Option<&Interrupt>, errors: &mut ErrorList) {
    validate_name(definition, errors);
    spec(&JsonField::field(definition, "spec"), interrupt, errors);
    validate_status(definition, errors);
    errors.extend(approval::validate(definition, None));
}

/// Validates an update.
pub(super) fn update(new: &Value, old: &Value, interrupt: Option<&Interrupt>, errors: &mut ErrorList) {
    let (new_spec, old_spec) = (JsonField::field(new, "spec"), JsonField::field(old, "spec"));
    spec(&new_spec, interrupt, errors);
    if is_established(old) {
        validate_immutable(&new_spec, &old_spec, "scope", errors);
        validate_immutable(&new_spec.get("names"), &old_spec.get("names"), "kind", errors);
        errors.extend(ca_bundle::validate(new).filter(|_| ca_bundle::validate(old).is_none()));
    }
    validate_immutable(&new_spec, &old_spec, "group", errors);
    validate_immutable(&new_spec.get("names"), &old_spec.get("names"), "plural", errors);
    validate_status(new, errors);
    errors.extend(approval::validate(new, Some(old)));
}

/// Validates a status update. As in upstream, `storedVersions` is not validated here.
pub(super) fn status_update(definition: &Value, _: &Value, errors: &mut ErrorList) {
    validate_names(&JsonField::field(definition, "status").get("acceptedNames"), errors);
}

/// Whether a definition has the `Established` condition.
#[must_use]
pub fn is_established(definition: &Value) -> bool {
    conditions::is_true(definition, ESTABLISHED)
}

/// A definition must be named after its resource.
fn validate_name(definition: &Value, errors: &mut ErrorList) {
    let spec = JsonField::field(definition, "spec");
    let expected = format!("{}.{}", spec.get("names").str("plural"), spec.str("group"));
    let metadata = JsonField::field(definition, "metadata");
    for key in ["name", "generateName"] {
        let name = metadata.str(key);
        if !name.is_empty() && name != expected {
            let detail = "must be spec.names.plural+\".\"+spec.group";
            errors.push(field::invalid(&metadata.path.child(key), name, detail));
        }
    }
}

fn spec(spec: &JsonField<'_>, interrupt: Option<&Interrupt>, errors: &mut ErrorList) {
    let group = spec.get("group");
    if spec.required("group", errors) {
        let messages = names::is_dns1123_subdomain(group.text());
        if !messages.is_empty() {
            errors.push(field::invalid(&group.path, group.text(), messages.join(",")));
        } else if !group.text().contains('.') {
            errors.push(field::invalid(&group.path, group.text(), "should be a domain with at least one dot"));
        }
    }
    spec.required_one_of("scope", &["Cluster", "Namespaced"], errors);
    validate_versions(spec, interrupt, errors);
    let crd_names = spec.get("names");
    for key in ["plural", "singular", "kind", "listKind"] {
        crd_names.required(key, errors);
    }
    self::validate_names(&crd_names, errors);
    conversion(&spec.get("conversion"), errors);
    if spec.is_true("preserveUnknownFields") {
        let detail =
            "cannot set to true, set x-kubernetes-preserve-unknown-fields to true in spec.versions[*].schema instead";
        spec.invalid("preserveUnknownFields", detail, errors);
    }
}

fn validate_label(node: &JsonField<'_>, errors: &mut ErrorList) {
    let messages = names::is_dns1035_label(node.text());
    if !messages.is_empty() {
        errors.push(field::invalid(&node.path, node.text(), messages.join(",")));
    }
}

fn validate_versions(spec: &JsonField<'_>, interrupt: Option<&Interrupt>, errors: &mut ErrorList) {
    let versions = spec.list("versions");
    if let Some(first) = versions.first().filter(|first| !first.is_empty("name")) {
        validate_label(&JsonField { value: first.get("name").value, path: spec.path.child("version") }, errors);
    }
    for version in &versions {
        if !version.get("schema").has("openAPIV3Schema") {
            errors.push(field::required(&version.path.child("schema").child("openAPIV3Schema"), ""));
        }
        validate_label(&version.get("name"), errors);
        validate_deprecation(version, errors);
    }
    let mut reject = |detail: &str| {
        let at = spec.path.child("versions");
        errors.push(
            field::invalid(&at, spec.get("versions").value, detail).with_formatted_value(go_format(spec, &versions)),
        );
    };
    let name = |version: &JsonField<'_>| version.str("name").to_owned();
    if versions
        .iter()
        .enumerate()
        .any(|(at, version)| versions.iter().take(at).any(|other| name(other) == name(version)))
    {
        reject("must contain unique version names");
    }
    if versions.iter().filter(|version| version.is_true("storage")).count() != 1 {
        reject("must have exactly one version marked as storage version");
    }
    for part in hoisted_parts(spec, &versions, "schema", "validation") {
        validate_schema(&part, interrupt, errors);
    }
    for (key, hoisted_key, check) in PARTS {
        for part in hoisted_parts(spec, &versions, key, hoisted_key) {
            check(&part, errors);
        }
    }
}

/// Checks a part of a version.
type CheckPart = fn(&Part<'_>, &mut ErrorList);

/// The parts of a version other than its schema, with their hoisted field names and their checks.
const PARTS: [(&str, &str, CheckPart); 3] = [
    ("subresources", "subresources", validate_subresources),
    ("additionalPrinterColumns", "additionalPrinterColumns", validate_columns),
    ("selectableFields", "selectableFields", validate_selectable_fields),
];

/// A part of a version, with that version.
struct Part<'a> {
    node: JsonField<'a>,
    version: JsonField<'a>,
}

/// Returns the part `key` of each version, or a single hoisted part if all versions have the same value.
fn hoisted_parts<'a>(spec: &JsonField<'a>, versions: &[JsonField<'a>], key: &str, hoisted_key: &str) -> Vec<Part<'a>> {
    let part = |version: &JsonField<'a>| Part { node: version.get(key), version: version.clone() };
    let Some(first) = versions.first().map(part) else { return Vec::new() };
    if versions.iter().all(|version| version.get(key).value == first.node.value) {
        let node = JsonField { path: spec.path.child(hoisted_key), ..first.node };
        return vec![Part { node, ..first }];
    }
    versions.iter().map(part).collect()
}

/// The versions as upstream prints them, with shared parts hoisted out.
fn go_format(spec: &JsonField<'_>, versions: &[JsonField<'_>]) -> String {
    if versions.is_empty() {
        return "null".to_owned();
    }
    let json = |version: &JsonField<'_>, key: &str| go::json(version.get(key).value);
    let format_version = |version: &JsonField<'_>| {
        let per_version = |key: &str, hoisted_key: &str| {
            let is_shared = hoisted_parts(spec, versions, key, hoisted_key).len() == 1;
            if is_shared { "null".to_owned() } else { json(version, key) }
        };
        go_json_object([
            ("Name", go::json(&version.str("name").into())),
            ("Served", version.is_true("served").to_string()),
            ("Storage", version.is_true("storage").to_string()),
            ("Deprecated", version.is_true("deprecated").to_string()),
            ("DeprecationWarning", json(version, "deprecationWarning")),
            ("Schema", per_version("schema", "")),
            ("Subresources", per_version("subresources", "")),
            ("AdditionalPrinterColumns", per_version("additionalPrinterColumns", "")),
            ("SelectableFields", per_version("selectableFields", "")),
        ])
    };
    format!("[{}]", versions.iter().map(format_version).collect::<Vec<_>>().join(","))
}

fn validate_deprecation(version: &JsonField<'_>, errors: &mut ErrorList) {
    let Some(warning) = version.get_opt("deprecationWarning") else { return };
    let text = warning.text();
    let mut reject = |detail: String| errors.push(field::invalid(&warning.path, text, detail));
    if !version.is_true("deprecated") {
        return reject("can only be set for deprecated versions".to_owned());
    }
    if text.len() > 256 {
        reject("must be <= 256 characters long".to_owned());
    }
    if text.is_empty() {
        reject("must not be an empty string".to_owned());
    }
    if let Some((index, _)) = text.char_indices().find(|(_, c)| c.is_control() || (c.is_whitespace() && *c != ' ')) {
        let detail = "must only contain printable UTF-8 characters; non-printable character found at index";
        reject(format!("{detail} {index}"));
    }
}

fn validate_schema(part: &Part<'_>, interrupt: Option<&Interrupt>, errors: &mut ErrorList) {
    let Some(raw_schema) = part.node.get_opt("openAPIV3Schema") else { return };
    let at = &raw_schema.path;
    let props: Props = match serde_json::from_value(raw_schema.value.clone()) {
        Ok(props) => props,
        Err(error) => return errors.push(field::internal(at, error)),
    };
    if part.version.get("subresources").has("status") {
        validate_root_with_status(&raw_schema, errors);
    }
    if props.nullable {
        errors.push(field::forbidden(&at.child("nullable"), "nullable cannot be true at the root"));
    }
    let error_count = errors.len();
    let unsupported = structural::find_unsupported(&props);
    if unsupported.is_none() {
        structural::validate(&props, at, errors);
        if errors.len() == error_count {
            default_values::validate(&props, at, interrupt, errors);
        }
    }
    let is_structural = unsupported.is_none() && errors.len() == error_count;
    schema::validate(&props, at, errors);
    if is_structural {
        rules::validate(&props, at, errors);
    }
    if let Some(detail) = unsupported.filter(|_| errors.len() == error_count) {
        errors.push(field::invalid(at, "", detail));
    }
}

/// The status subresource is validated against its own schema, so the root may not have validations that would affect
/// it.
fn validate_root_with_status(root: &JsonField<'_>, errors: &mut ErrorList) {
    const ALLOWED: &str = "Description Type Format Title Maximum ExclusiveMaximum Minimum ExclusiveMinimum MaxLength \
                           MinLength Pattern MaxItems MinItems UniqueItems MultipleOf Required Items Properties \
                           ExternalDocs Example XPreserveUnknownFields XValidations";
    const LOCATION: &str = "at the root of the schema if the status subresource is enabled";
    let is_allowed = |key: &String| {
        let go_name = key.replace("-kubernetes", "").replace('-', "");
        ALLOWED.split(' ').any(|allowed| allowed.eq_ignore_ascii_case(&go_name))
    };
    if !matches!(root.str("type"), "" | "object") {
        root.invalid("type", format!("only \"object\" is allowed as the type {LOCATION}"), errors);
    } else if root
        .value
        .as_object()
        .is_some_and(|keywords| keywords.keys().any(|key| !is_allowed(key) && !root.is_empty(key)))
    {
        errors.push(field::invalid(&root.path, root.value, format!("only [{ALLOWED}] fields are allowed {LOCATION}")));
    }
}

fn validate_json_path(node: &JsonField<'_>, prefixes: &[&str], errors: &mut ErrorList) {
    let text = node.text();
    if !text.starts_with('.') {
        errors.push(field::invalid(&node.path, text, "must be a simple json path starting with ."));
    } else if !prefixes.is_empty() && !prefixes.iter().any(|start| text.starts_with(&format!("{start}."))) {
        let expected =
            if prefixes.len() == 1 { prefixes.concat() } else { format!("either {}", prefixes.join(" or ")) };
        errors.push(field::invalid(&node.path, text, format!("should be a json path under {expected}")));
    }
}

fn validate_subresources(part: &Part<'_>, errors: &mut ErrorList) {
    let Some(scale) = part.node.get_opt("scale") else { return };
    for (key, prefix) in [("specReplicasPath", ".spec"), ("statusReplicasPath", ".status")] {
        if scale.required(key, errors) {
            validate_json_path(&scale.get(key), &[prefix], errors);
        }
    }
    if !scale.is_empty("labelSelectorPath") {
        validate_json_path(&scale.get("labelSelectorPath"), &[".spec", ".status"], errors);
    }
}

fn validate_columns(part: &Part<'_>, errors: &mut ErrorList) {
    for column in part.node.items() {
        column.required("name", errors);
        let one_of = |allowed: &[&str]| format!("must be one of {}", allowed.join(","));
        if column.required_with_detail("type", &one_of(&COLUMN_TYPES), errors)
            && !COLUMN_TYPES.contains(&column.str("type"))
        {
            column.invalid("type", one_of(&COLUMN_TYPES), errors);
        }
        if !column.is_empty("format") && !COLUMN_FORMATS.contains(&column.str("format")) {
            column.invalid("format", one_of(&COLUMN_FORMATS), errors);
        }
        let at = column.path.child("JSONPath");
        if column.is_empty("jsonPath") {
            errors.push(field::required(&at, ""));
        } else {
            validate_json_path(&JsonField { value: column.get("jsonPath").value, path: at }, &[], errors);
        }
    }
}

fn validate_selectable_fields(part: &Part<'_>, errors: &mut ErrorList) {
    let fields = part.node.items();
    let schema = part.version.get("schema").get("openAPIV3Schema");
    if !fields.is_empty() && schema.value.is_null() {
        let detail = "may only be set when validations.schema is included";
        return errors.push(field::invalid(&part.node.path, "", detail));
    }
    let Ok(props) = serde_json::from_value::<Props>(schema.value.clone()) else { return };
    let mut seen: HashSet<&str> = HashSet::new();
    for selectable in &fields {
        if !selectable.required("jsonPath", errors) {
            continue;
        }
        let path = selectable.str("jsonPath");
        let found = match props.find(path, false) {
            Ok((found, _)) => found,
            Err(detail) => {
                selectable.invalid("jsonPath", format!("is an invalid path: {detail}"), errors);
                continue;
            }
        };
        if path == ".metadata" || path.starts_with(".metadata.") {
            selectable.invalid("jsonPath", "must not point to fields in metadata", errors);
        }
        if !matches!(found.ty.as_str(), "string" | "boolean" | "integer") {
            let detail = "must point to a field of type string, boolean or integer. Enum string fields and strings with formats are \
                       allowed.";
            selectable.invalid("jsonPath", detail, errors);
        }
        if seen.contains(&path) {
            errors.push(field::duplicate(&selectable.path.child("jsonPath"), path));
        } else {
            seen.insert(path);
        }
    }
    if seen.len() > MAX_SELECTABLE_FIELDS {
        errors.push(field::too_many(&part.node.path, seen.len(), MAX_SELECTABLE_FIELDS));
    }
}

fn validate_names(crd_names: &JsonField<'_>, errors: &mut ErrorList) {
    for key in ["plural", "singular"] {
        if !crd_names.is_empty(key) {
            validate_label(&crd_names.get(key), errors);
        }
    }
    for key in ["kind", "listKind"] {
        let messages = names::is_dns1035_label(&crd_names.str(key).to_lowercase());
        if !crd_names.is_empty(key) && !messages.is_empty() {
            let detail = format!("may have mixed case, but should otherwise match: {}", messages.join(","));
            crd_names.invalid(key, detail, errors);
        }
    }
    if !crd_names.is_empty("kind") && crd_names.str("kind") == crd_names.str("listKind") {
        crd_names.invalid("listKind", "kind and listKind may not be the same", errors);
    }
    for name in crd_names.list("shortNames").iter().chain(&crd_names.list("categories")) {
        validate_label(name, errors);
    }
}

fn conversion(conversion: &JsonField<'_>, errors: &mut ErrorList) {
    if conversion.value.is_null() {
        return;
    }
    conversion.required_one_of("strategy", &["None", "Webhook"], errors);
    let webhook = conversion.get("webhook");
    // Upstream reports these two fields without the enclosing webhook in their path.
    let flattened =
        |key: &str, name: &str| JsonField { value: webhook.get(key).value, path: conversion.path.child(name) };
    let client_config = flattened("clientConfig", "webhookClientConfig");
    let review_versions = flattened("conversionReviewVersions", "conversionReviewVersions");
    if conversion.str("strategy") != "Webhook" {
        for (node, is_set) in
            [(&client_config, !client_config.value.is_null()), (&review_versions, !review_versions.items().is_empty())]
        {
            if is_set {
                errors.push(field::forbidden(&node.path, "should not be set when strategy is not set to Webhook"));
            }
        }
        return;
    }
    match (client_config.get_opt("url"), client_config.get_opt("service")) {
        _ if client_config.value.is_null() => {
            errors.push(field::required(&client_config.path, "required when strategy is set to Webhook"));
        }
        (Some(url), None) => webhook_url(&url, errors),
        (None, Some(service)) => webhook_service(&service, errors),
        _ => errors.push(field::required(&client_config.path, "exactly one of url or service is required")),
    }
    let versions = review_versions.items();
    if versions.is_empty() {
        return errors.push(field::required(&review_versions.path, ""));
    }
    for (index, version) in versions.iter().enumerate() {
        if versions.iter().take(index).any(|other| other.value == version.value) {
            errors.push(field::invalid(&version.path, version.text(), "duplicate version"));
        } else {
            version.validate_value(names::is_dns1035_label, errors);
        }
    }
    if !versions.iter().any(|version| REVIEW_VERSIONS.contains(&version.text())) {
        let detail = format!("must include at least one of {}", REVIEW_VERSIONS.join(", "));
        errors.push(field::invalid(&review_versions.path, review_versions.value, detail));
    }
}

/// Validates a definition's status.
fn validate_status(definition: &Value, errors: &mut ErrorList) {
    let status = JsonField::field(definition, "status");
    validate_names(&status.get("acceptedNames"), errors);
    let (stored, at) = (status.list("storedVersions"), status.path.child("storedVersions"));
    let value = status.get("storedVersions").value;
    if stored.is_empty() {
        return errors.push(field::invalid(&at, value, "must have at least one stored version"));
    }
    let versions = JsonField::field(definition, "spec").list("versions");
    let has = |list: &[JsonField<'_>], name: &str| list.iter().any(|stored| stored.text() == name);
    for version in versions.iter().filter(|version| version.is_true("storage") && !has(&stored, version.str("name"))) {
        errors.push(field::invalid(&at, value, format!("must have the storage version {}", version.str("name"))));
    }
    for version in stored.iter().filter(|stored| !versions.iter().any(|version| version.str("name") == stored.text())) {
        let name = version.text();
        let detail = format!(
            "missing from spec.versions; {name} was previously a storage version, and must remain in spec.versions until a \
             storage migration ensures no data remains persisted in {name} and removes {name} from status.storedVersions"
        );
        errors.push(field::invalid(&version.path, name, detail));
    }
}
