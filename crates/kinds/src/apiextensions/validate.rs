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
use crate::check::{Node, immutable, in_order};

const COLUMN_TYPES: [&str; 5] = ["boolean", "date", "integer", "number", "string"];
const COLUMN_FORMATS: [&str; 8] = ["byte", "date", "date-time", "double", "float", "int32", "int64", "password"];
/// The conditions under which a definition's names are settled.
const ESTABLISHED: &str = "Established";
const MAX_SELECTABLE: usize = 8;
/// The ConversionReview versions that upstream supports.
const REVIEWS: [&str; 2] = ["v1", "v1beta1"];

/// Validates a new definition.
pub(super) fn create(definition: &Value, interrupt: Option<&Interrupt>, errors: &mut ErrorList) {
    named(definition, errors);
    spec(&Node::of(definition, "spec"), interrupt, errors);
    status(definition, errors);
    errors.extend(approval::validate(definition, None));
}

/// Validates an update.
pub(super) fn update(new: &Value, old: &Value, interrupt: Option<&Interrupt>, errors: &mut ErrorList) {
    let (now, before) = (Node::of(new, "spec"), Node::of(old, "spec"));
    spec(&now, interrupt, errors);
    if is_established(old) {
        immutable(&now, &before, "scope", errors);
        immutable(&now.get("names"), &before.get("names"), "kind", errors);
        errors.extend(ca_bundle::validate(new).filter(|_| ca_bundle::validate(old).is_none()));
    }
    immutable(&now, &before, "group", errors);
    immutable(&now.get("names"), &before.get("names"), "plural", errors);
    status(new, errors);
    errors.extend(approval::validate(new, Some(old)));
}

/// Validates a status update. As upstream, `storedVersions` is left to the client.
pub(super) fn update_status(definition: &Value, _: &Value, errors: &mut ErrorList) {
    names(&Node::of(definition, "status").get("acceptedNames"), errors);
}

/// Whether the names of a definition are settled.
#[must_use]
pub fn is_established(definition: &Value) -> bool {
    conditions::holds(definition, ESTABLISHED)
}

/// A definition must be named after its resource.
fn named(definition: &Value, errors: &mut ErrorList) {
    let spec = Node::of(definition, "spec");
    let wanted = format!("{}.{}", spec.get("names").str("plural"), spec.str("group"));
    let metadata = Node::of(definition, "metadata");
    for key in ["name", "generateName"] {
        let name = metadata.str(key);
        if !name.is_empty() && name != wanted {
            let why = "must be spec.names.plural+\".\"+spec.group";
            errors.push(field::invalid(&metadata.path.child(key), name, why));
        }
    }
}

fn spec(spec: &Node<'_>, interrupt: Option<&Interrupt>, errors: &mut ErrorList) {
    let group = spec.get("group");
    if spec.required("group", errors) {
        let wrong = names::is_dns1123_subdomain(group.text());
        if !wrong.is_empty() {
            errors.push(field::invalid(&group.path, group.text(), wrong.join(",")));
        } else if !group.text().contains('.') {
            errors.push(field::invalid(&group.path, group.text(), "should be a domain with at least one dot"));
        }
    }
    spec.required_one_of("scope", &["Cluster", "Namespaced"], errors);
    versions(spec, interrupt, errors);
    let own = spec.get("names");
    for key in ["plural", "singular", "kind", "listKind"] {
        own.required(key, errors);
    }
    self::names(&own, errors);
    conversion(&spec.get("conversion"), errors);
    if spec.flag("preserveUnknownFields") {
        let why =
            "cannot set to true, set x-kubernetes-preserve-unknown-fields to true in spec.versions[*].schema instead";
        spec.invalid("preserveUnknownFields", why, errors);
    }
}

fn label(node: &Node<'_>, errors: &mut ErrorList) {
    let wrong = names::is_dns1035_label(node.text());
    if !wrong.is_empty() {
        errors.push(field::invalid(&node.path, node.text(), wrong.join(",")));
    }
}

fn versions(spec: &Node<'_>, interrupt: Option<&Interrupt>, errors: &mut ErrorList) {
    let versions = spec.list("versions");
    if let Some(first) = versions.first().filter(|first| !first.is_empty("name")) {
        label(&Node { value: first.get("name").value, path: spec.path.child("version") }, errors);
    }
    for version in &versions {
        if !version.get("schema").has("openAPIV3Schema") {
            errors.push(field::required(&version.path.child("schema").child("openAPIV3Schema"), ""));
        }
        label(&version.get("name"), errors);
        deprecation(version, errors);
    }
    let mut refuse = |why: &str| {
        let at = spec.path.child("versions");
        errors.push(field::invalid(&at, spec.get("versions").value, why).showing(shown(spec, &versions)));
    };
    let name = |version: &Node<'_>| version.str("name").to_owned();
    if versions
        .iter()
        .enumerate()
        .any(|(at, version)| versions.iter().take(at).any(|other| name(other) == name(version)))
    {
        refuse("must contain unique version names");
    }
    if versions.iter().filter(|version| version.flag("storage")).count() != 1 {
        refuse("must have exactly one version marked as storage version");
    }
    for part in alike(spec, &versions, "schema", "validation") {
        validation(&part, interrupt, errors);
    }
    for (key, above, check) in PARTS {
        for part in alike(spec, &versions, key, above) {
            check(&part, errors);
        }
    }
}

/// Checks a part of a version.
type CheckPart = fn(&Part<'_>, &mut ErrorList);

/// The parts of a version other than its schema, with their hoisted field names and their checks.
const PARTS: [(&str, &str, CheckPart); 3] = [
    ("subresources", "subresources", subresources),
    ("additionalPrinterColumns", "additionalPrinterColumns", columns),
    ("selectableFields", "selectableFields", selectable),
];

/// A part of a version, with that version.
struct Part<'a> {
    node: Node<'a>,
    version: Node<'a>,
}

/// A part from each version, or just once if it is the same in all.
fn alike<'a>(spec: &Node<'a>, versions: &[Node<'a>], key: &str, above: &str) -> Vec<Part<'a>> {
    let part = |version: &Node<'a>| Part { node: version.get(key), version: version.clone() };
    let Some(first) = versions.first().map(part) else { return Vec::new() };
    if versions.iter().all(|version| version.get(key).value == first.node.value) {
        let node = Node { path: spec.path.child(above), ..first.node };
        return vec![Part { node, ..first }];
    }
    versions.iter().map(part).collect()
}

/// The versions as upstream prints them, with shared parts hoisted out.
fn shown(spec: &Node<'_>, versions: &[Node<'_>]) -> String {
    if versions.is_empty() {
        return "null".to_owned();
    }
    let json = |version: &Node<'_>, key: &str| go::json(version.get(key).value);
    let shown = |version: &Node<'_>| {
        let own = |key: &str, above: &str| {
            let is_shared = alike(spec, versions, key, above).len() == 1;
            if is_shared { "null".to_owned() } else { json(version, key) }
        };
        in_order([
            ("Name", go::json(&version.str("name").into())),
            ("Served", version.flag("served").to_string()),
            ("Storage", version.flag("storage").to_string()),
            ("Deprecated", version.flag("deprecated").to_string()),
            ("DeprecationWarning", json(version, "deprecationWarning")),
            ("Schema", own("schema", "")),
            ("Subresources", own("subresources", "")),
            ("AdditionalPrinterColumns", own("additionalPrinterColumns", "")),
            ("SelectableFields", own("selectableFields", "")),
        ])
    };
    format!("[{}]", versions.iter().map(shown).collect::<Vec<_>>().join(","))
}

fn deprecation(version: &Node<'_>, errors: &mut ErrorList) {
    let Some(warning) = version.given("deprecationWarning") else { return };
    let text = warning.text();
    let mut refuse = |why: String| errors.push(field::invalid(&warning.path, text, why));
    if !version.flag("deprecated") {
        return refuse("can only be set for deprecated versions".to_owned());
    }
    if text.len() > 256 {
        refuse("must be <= 256 characters long".to_owned());
    }
    if text.is_empty() {
        refuse("must not be an empty string".to_owned());
    }
    if let Some((index, _)) = text.char_indices().find(|(_, c)| c.is_control() || (c.is_whitespace() && *c != ' ')) {
        let why = "must only contain printable UTF-8 characters; non-printable character found at index";
        refuse(format!("{why} {index}"));
    }
}

fn validation(part: &Part<'_>, interrupt: Option<&Interrupt>, errors: &mut ErrorList) {
    let Some(given) = part.node.given("openAPIV3Schema") else { return };
    let at = &given.path;
    let props: Props = match serde_json::from_value(given.value.clone()) {
        Ok(props) => props,
        Err(error) => return errors.push(field::internal(at, error)),
    };
    if part.version.get("subresources").has("status") {
        root_with_status(&given, errors);
    }
    if props.nullable {
        errors.push(field::forbidden(&at.child("nullable"), "nullable cannot be true at the root"));
    }
    let before = errors.len();
    let unsupported = structural::unsupported(&props);
    if unsupported.is_none() {
        structural::validate(&props, at, errors);
        if errors.len() == before {
            default_values::validate(&props, at, interrupt, errors);
        }
    }
    let is_structural = unsupported.is_none() && errors.len() == before;
    schema::validate(&props, at, errors);
    if is_structural {
        rules::validate(&props, at, errors);
    }
    if let Some(why) = unsupported.filter(|_| errors.len() == before) {
        errors.push(field::invalid(at, "", why));
    }
}

/// The status subresource is validated against its own schema, so the root may not have validations that would affect
/// it.
fn root_with_status(root: &Node<'_>, errors: &mut ErrorList) {
    const ALLOWED: &str = "Description Type Format Title Maximum ExclusiveMaximum Minimum ExclusiveMinimum MaxLength \
                           MinLength Pattern MaxItems MinItems UniqueItems MultipleOf Required Items Properties \
                           ExternalDocs Example XPreserveUnknownFields XValidations";
    const WHERE: &str = "at the root of the schema if the status subresource is enabled";
    let is_allowed = |key: &String| {
        let in_go = key.replace("-kubernetes", "").replace('-', "");
        ALLOWED.split(' ').any(|allowed| allowed.eq_ignore_ascii_case(&in_go))
    };
    if !matches!(root.str("type"), "" | "object") {
        root.invalid("type", format!("only \"object\" is allowed as the type {WHERE}"), errors);
    } else if root.value.as_object().is_some_and(|said| said.keys().any(|key| !is_allowed(key) && !root.is_empty(key)))
    {
        errors.push(field::invalid(&root.path, root.value, format!("only [{ALLOWED}] fields are allowed {WHERE}")));
    }
}

fn path(node: &Node<'_>, below: &[&str], errors: &mut ErrorList) {
    let text = node.text();
    if !text.starts_with('.') {
        errors.push(field::invalid(&node.path, text, "must be a simple json path starting with ."));
    } else if !below.is_empty() && !below.iter().any(|start| text.starts_with(&format!("{start}."))) {
        let wanted = if below.len() == 1 { below.concat() } else { format!("either {}", below.join(" or ")) };
        errors.push(field::invalid(&node.path, text, format!("should be a json path under {wanted}")));
    }
}

fn subresources(part: &Part<'_>, errors: &mut ErrorList) {
    let Some(scale) = part.node.given("scale") else { return };
    for (key, below) in [("specReplicasPath", ".spec"), ("statusReplicasPath", ".status")] {
        if scale.required(key, errors) {
            path(&scale.get(key), &[below], errors);
        }
    }
    if !scale.is_empty("labelSelectorPath") {
        path(&scale.get("labelSelectorPath"), &[".spec", ".status"], errors);
    }
}

fn columns(part: &Part<'_>, errors: &mut ErrorList) {
    for column in part.node.items() {
        column.required("name", errors);
        let one_of = |known: &[&str]| format!("must be one of {}", known.join(","));
        if column.required_as("type", &one_of(&COLUMN_TYPES), errors) && !COLUMN_TYPES.contains(&column.str("type")) {
            column.invalid("type", one_of(&COLUMN_TYPES), errors);
        }
        if !column.is_empty("format") && !COLUMN_FORMATS.contains(&column.str("format")) {
            column.invalid("format", one_of(&COLUMN_FORMATS), errors);
        }
        let at = column.path.child("JSONPath");
        if column.is_empty("jsonPath") {
            errors.push(field::required(&at, ""));
        } else {
            path(&Node { value: column.get("jsonPath").value, path: at }, &[], errors);
        }
    }
}

fn selectable(part: &Part<'_>, errors: &mut ErrorList) {
    let fields = part.node.items();
    let schema = part.version.get("schema").get("openAPIV3Schema");
    if !fields.is_empty() && schema.value.is_null() {
        let why = "may only be set when validations.schema is included";
        return errors.push(field::invalid(&part.node.path, "", why));
    }
    let Ok(props) = serde_json::from_value::<Props>(schema.value.clone()) else { return };
    let mut seen: HashSet<&str> = HashSet::new();
    for selected in &fields {
        if !selected.required("jsonPath", errors) {
            continue;
        }
        let path = selected.str("jsonPath");
        let found = match props.find(path, false) {
            Ok((found, _)) => found,
            Err(why) => {
                selected.invalid("jsonPath", format!("is an invalid path: {why}"), errors);
                continue;
            }
        };
        if path == ".metadata" || path.starts_with(".metadata.") {
            selected.invalid("jsonPath", "must not point to fields in metadata", errors);
        }
        if !matches!(found.ty.as_str(), "string" | "boolean" | "integer") {
            let why = "must point to a field of type string, boolean or integer. Enum string fields and strings with formats are \
                       allowed.";
            selected.invalid("jsonPath", why, errors);
        }
        if seen.contains(&path) {
            errors.push(field::duplicate(&selected.path.child("jsonPath"), path));
        } else {
            seen.insert(path);
        }
    }
    if seen.len() > MAX_SELECTABLE {
        errors.push(field::too_many(&part.node.path, seen.len(), MAX_SELECTABLE));
    }
}

fn names(own: &Node<'_>, errors: &mut ErrorList) {
    for key in ["plural", "singular"] {
        if !own.is_empty(key) {
            label(&own.get(key), errors);
        }
    }
    for key in ["kind", "listKind"] {
        let wrong = names::is_dns1035_label(&own.str(key).to_lowercase());
        if !own.is_empty(key) && !wrong.is_empty() {
            let why = format!("may have mixed case, but should otherwise match: {}", wrong.join(","));
            own.invalid(key, why, errors);
        }
    }
    if !own.is_empty("kind") && own.str("kind") == own.str("listKind") {
        own.invalid("listKind", "kind and listKind may not be the same", errors);
    }
    for name in own.list("shortNames").iter().chain(&own.list("categories")) {
        label(name, errors);
    }
}

fn conversion(conversion: &Node<'_>, errors: &mut ErrorList) {
    if conversion.value.is_null() {
        return;
    }
    conversion.required_one_of("strategy", &["None", "Webhook"], errors);
    let webhook = conversion.get("webhook");
    // Upstream reports these two fields without the enclosing webhook in their path.
    let below = |key: &str, name: &str| Node { value: webhook.get(key).value, path: conversion.path.child(name) };
    let client = below("clientConfig", "webhookClientConfig");
    let reviews = below("conversionReviewVersions", "conversionReviewVersions");
    if conversion.str("strategy") != "Webhook" {
        for (node, is_set) in [(&client, !client.value.is_null()), (&reviews, !reviews.items().is_empty())] {
            if is_set {
                errors.push(field::forbidden(&node.path, "should not be set when strategy is not set to Webhook"));
            }
        }
        return;
    }
    match (client.given("url"), client.given("service")) {
        _ if client.value.is_null() => {
            errors.push(field::required(&client.path, "required when strategy is set to Webhook"));
        }
        (Some(url), None) => webhook_url(&url, errors),
        (None, Some(service)) => webhook_service(&service, errors),
        _ => errors.push(field::required(&client.path, "exactly one of url or service is required")),
    }
    let versions = reviews.items();
    if versions.is_empty() {
        return errors.push(field::required(&reviews.path, ""));
    }
    for (index, version) in versions.iter().enumerate() {
        if versions.iter().take(index).any(|other| other.value == version.value) {
            errors.push(field::invalid(&version.path, version.text(), "duplicate version"));
        } else {
            version.is_named(names::is_dns1035_label, errors);
        }
    }
    if !versions.iter().any(|version| REVIEWS.contains(&version.text())) {
        let why = format!("must include at least one of {}", REVIEWS.join(", "));
        errors.push(field::invalid(&reviews.path, reviews.value, why));
    }
}

/// Validates a definition's status.
fn status(definition: &Value, errors: &mut ErrorList) {
    let status = Node::of(definition, "status");
    names(&status.get("acceptedNames"), errors);
    let (stored, at) = (status.list("storedVersions"), status.path.child("storedVersions"));
    let value = status.get("storedVersions").value;
    if stored.is_empty() {
        return errors.push(field::invalid(&at, value, "must have at least one stored version"));
    }
    let versions = Node::of(definition, "spec").list("versions");
    let has = |list: &[Node<'_>], name: &str| list.iter().any(|stored| stored.text() == name);
    for version in versions.iter().filter(|version| version.flag("storage") && !has(&stored, version.str("name"))) {
        errors.push(field::invalid(&at, value, format!("must have the storage version {}", version.str("name"))));
    }
    for version in stored.iter().filter(|stored| !versions.iter().any(|version| version.str("name") == stored.text())) {
        let name = version.text();
        let why = format!(
            "missing from spec.versions; {name} was previously a storage version, and must remain in spec.versions until a \
             storage migration ensures no data remains persisted in {name} and removes {name} from status.storedVersions"
        );
        errors.push(field::invalid(&version.path, name, why));
    }
}
