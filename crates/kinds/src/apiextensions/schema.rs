//! Validates each node of a schema.

use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::path::Path;

use super::props::{Additional, Items, Props, Rule};

const TYPES: [&str; 6] = ["array", "boolean", "integer", "number", "object", "string"];
/// The reasons that a rule may specify.
const REASONS: [&str; 4] = ["FieldValueDuplicate", "FieldValueForbidden", "FieldValueInvalid", "FieldValueRequired"];

/// State inherited from a node's ancestors.
#[derive(Debug, Clone, Default)]
struct Inherited {
    /// Whether the node describes an object's metadata.
    in_metadata: bool,
    /// Why defaults are not allowed here.
    no_defaults: Option<String>,
}

/// Validates a schema.
pub(super) fn validate(props: &Props, at: &Path, errors: &mut ErrorList) {
    validate_node(props, at, true, &Inherited::default(), errors);
}

fn validate_node(props: &Props, at: &Path, is_root: bool, inherited: &Inherited, errors: &mut ErrorList) {
    validate_openapi_subset(props, at, inherited, errors);
    if props.unique_items {
        let detail = "uniqueItems cannot be set to true since the runtime complexity becomes quadratic";
        errors.push(field::forbidden(&at.child("uniqueItems"), detail));
    }
    if let Some(additional) = &props.additional_properties {
        let at = at.child("additionalProperties");
        if !props.properties.is_empty() && *additional != Additional::Allowed(true) {
            errors.push(field::forbidden(&at, "additionalProperties and properties are mutual exclusive"));
        }
        let mut inherited = inherited.clone();
        if inherited.in_metadata {
            inherited.no_defaults = Some("inside additionalProperties applying to object metadata".to_owned());
        }
        if let Additional::Schema(additional) = additional {
            validate_node(additional, &at, false, &inherited, errors);
        }
    }
    for (name, property) in &props.properties {
        let mut inherited = inherited.clone();
        if (is_root || props.embedded) && matches!(name.as_str(), "metadata" | "kind" | "apiVersion") {
            inherited.in_metadata = true;
            if is_root {
                inherited.no_defaults = Some(format!("in top-level {name}"));
            }
        }
        validate_node(property, &at.child("properties").key(name), false, &inherited, errors);
    }
    if let Some(not) = &props.not {
        validate_node(not, &at.child("not"), false, inherited, errors);
    }
    for (name, list) in [("allOf", &props.all_of), ("oneOf", &props.one_of), ("anyOf", &props.any_of)] {
        for (index, props) in list.iter().enumerate() {
            validate_node(props, &at.child(name).index(index), false, inherited, errors);
        }
    }
    match &props.items {
        Some(Items::Single(item)) => validate_node(item, &at.child("items"), false, inherited, errors),
        Some(Items::Tuple(items)) => {
            for (index, item) in items.iter().enumerate() {
                validate_node(item, &at.child("items").index(index), false, inherited, errors);
            }
        }
        None => {}
    }
    if props.preserves == Some(false) {
        let at = at.child("x-kubernetes-preserve-unknown-fields");
        errors.push(field::invalid(&at, &false, "must be true or undefined"));
    }
    validate_map_type(props, at, errors);
    validate_list_type(props, at, errors);
    for (index, rule) in props.rules.iter().enumerate() {
        self::rule(props, rule, &at.child("x-kubernetes-validations").index(index), errors);
    }
}

/// Definitions support only a subset of OpenAPI.
fn validate_openapi_subset(props: &Props, at: &Path, inherited: &Inherited, errors: &mut ErrorList) {
    if !props.ty.is_empty() && !TYPES.contains(&props.ty.as_str()) {
        errors.push(field::not_supported(&at.child("type"), &props.ty, TYPES));
    }
    if let Some(location) = inherited.no_defaults.as_ref().filter(|_| props.default.is_some()) {
        errors.push(field::forbidden(&at.child("default"), format!("must not be set {location}")));
    }
    let has_tuple_items = matches!(&props.items, Some(Items::Tuple(list)) if !list.is_empty());
    for (key, used, detail) in [
        ("id", !props.id.is_empty(), "id is not supported"),
        ("additionalItems", props.additional_items.is_some(), "additionalItems is not supported"),
        ("patternProperties", !props.pattern_properties.is_empty(), "patternProperties is not supported"),
        ("definitions", !props.definitions.is_empty(), "definitions is not supported"),
        ("dependencies", !props.dependencies.is_empty(), "dependencies is not supported"),
        ("$ref", props.reference.is_some(), "$ref is not supported"),
        ("type", props.ty == "null", "type cannot be set to null, use nullable as an alternative"),
        ("items", has_tuple_items, "items must be a schema object and not an array"),
        (
            "x-kubernetes-embedded-resource",
            inherited.in_metadata && props.embedded,
            "must not be used inside of resource meta",
        ),
    ] {
        if used {
            errors.push(field::forbidden(&at.child(key), detail));
        }
    }
}

fn require_type(props: &Props, ty: &str, condition: &str, at: &Path, errors: &mut ErrorList) {
    let at = at.child("type");
    if props.ty.is_empty() {
        errors.push(field::required(&at, format!("must be {ty} if {condition}")));
    } else if props.ty != ty {
        errors.push(field::invalid(&at, &props.ty, format!("must be {ty} if {condition}")));
    }
}

fn validate_map_type(props: &Props, at: &Path, errors: &mut ErrorList) {
    let Some(map_type) = &props.map_type else { return };
    require_type(props, "object", "x-kubernetes-map-type is specified", at, errors);
    if !matches!(map_type.as_str(), "atomic" | "granular") {
        errors.push(field::not_supported(&at.child("x-kubernetes-map-type"), map_type, ["atomic", "granular"]));
    }
}

fn validate_list_type(props: &Props, at: &Path, errors: &mut ErrorList) {
    let (list_type, keys) = (props.list_type.as_deref(), &props.list_map_keys);
    let (list_type_path, keys_path) = (at.child("x-kubernetes-list-type"), at.child("x-kubernetes-list-map-keys"));
    if list_type.is_some() {
        require_type(props, "array", "x-kubernetes-list-type is specified", at, errors);
    }
    if let Some(list_type) = list_type.filter(|list_type| !matches!(*list_type, "atomic" | "set" | "map")) {
        errors.push(field::not_supported(&list_type_path, list_type, ["atomic", "set", "map"]));
    }
    if !keys.is_empty() && list_type != Some("map") {
        let detail = "must be map if x-kubernetes-list-map-keys is non-empty";
        errors.push(list_type.map_or_else(
            || field::required(&list_type_path, detail),
            |list_type| field::invalid(&list_type_path, list_type, detail),
        ));
    }
    let items_path = at.child("items");
    match (list_type, props.item()) {
        (Some("set"), Some(item)) if props.ty == "array" => {
            let (key, is_atomic) = match item.ty.as_str() {
                "array" => {
                    ("x-kubernetes-list-type", item.list_type.as_deref().is_none_or(|list_type| list_type == "atomic"))
                }
                "object" => ("x-kubernetes-map-type", item.map_type.as_deref() == Some("atomic")),
                _ => ("", true),
            };
            if !is_atomic {
                let detail = "must be atomic as item of a list with x-kubernetes-list-type=set";
                errors.push(field::invalid(&items_path.child(key), &item.list_type, detail));
            }
        }
        (Some("map"), item) => {
            if keys.is_empty() {
                errors.push(field::required(&keys_path, "must not be empty if x-kubernetes-list-type is map"));
            }
            match item {
                Some(item) if item.ty == "object" => validate_map_keys(keys, item, &items_path, &keys_path, errors),
                Some(item) => {
                    let detail = "must be object if parent array's x-kubernetes-list-type is map";
                    errors.push(field::invalid(&items_path.child("type"), &item.ty, detail));
                }
                None if props.items.is_none() => {
                    errors.push(field::required(&items_path, "must have a schema if x-kubernetes-list-type is map"));
                }
                None => {}
            }
        }
        _ => {}
    }
    if let (Some(list_type @ ("set" | "map")), Some(item)) = (list_type, props.item())
        && item.nullable
    {
        let detail = format!("cannot be nullable when x-kubernetes-list-type is {list_type}");
        errors.push(field::forbidden(&items_path.child("nullable"), detail));
    }
}

/// Validates the keys of a map list.
fn validate_map_keys(keys: &[String], item: &Props, items_path: &Path, keys_path: &Path, errors: &mut ErrorList) {
    for (index, key) in keys.iter().enumerate() {
        let at = items_path.child("properties").key(key);
        match item.properties.get(key) {
            None => errors.push(field::invalid(keys_path, keys, "entries must all be names of item properties")),
            Some(property) => {
                if matches!(property.ty.as_str(), "array" | "object") {
                    let detail = "must be a scalar type if parent array's x-kubernetes-list-type is map";
                    errors.push(field::invalid(&at.child("type"), &item.ty, detail));
                }
                if !item.required.contains(key) && property.default.is_none() {
                    let detail = "this property is in x-kubernetes-list-map-keys, so it must have a default or be a required \
                               property";
                    errors.push(field::required(&at.child("default"), detail));
                }
                if property.nullable {
                    let detail = "this property is in x-kubernetes-list-map-keys, so it cannot be nullable";
                    errors.push(field::forbidden(&at.child("nullable"), detail));
                }
            }
        }
        if keys.iter().take(index).any(|earlier| earlier == key) {
            errors.push(field::invalid(keys_path, keys, "must not contain duplicate entries"));
        }
    }
}

fn rule(props: &Props, rule: &Rule, at: &Path, errors: &mut ErrorList) {
    let has_line_breaks = |text: &str| text.contains(['\n', '\r']);
    let (expression, message) = (rule.rule.trim(), rule.message.trim());
    let message_path = at.child("message");
    if expression.is_empty() {
        errors.push(field::required(&at.child("rule"), "rule is not specified"));
    } else if !rule.message.is_empty() && message.is_empty() {
        errors.push(field::invalid(&message_path, &rule.message, "must be non-empty if specified"));
    } else if has_line_breaks(message) {
        errors.push(field::invalid(&message_path, &rule.message, "must not contain line breaks"));
    } else if has_line_breaks(expression) && message.is_empty() {
        errors.push(field::required(&message_path, "message must be specified if rule contains line breaks"));
    }
    if !rule.message_expression.is_empty() && rule.message_expression.trim().is_empty() {
        let detail = "messageExpression must be non-empty if specified";
        errors.push(field::required(&at.child("messageExpression"), detail));
    }
    if let Some(reason) = rule.reason.as_ref().filter(|reason| !REASONS.contains(&reason.as_str())) {
        errors.push(field::not_supported(&at.child("reason"), reason, REASONS));
    }
    let (path, at) = (&rule.field_path, at.child("fieldPath"));
    if path.is_empty() {
        return;
    }
    if path.trim().is_empty() {
        errors.push(field::invalid(&at, path, "must be non-empty if specified"));
    }
    if has_line_breaks(path) {
        errors.push(field::invalid(&at, path, "must not contain line breaks"));
    }
    if props.find(path, true).is_err() {
        errors.push(field::invalid(&at, path, "must be a valid path"));
    }
}
