//! Whether a schema is structural: every value has one type that does not depend on the value, so that fields can be
//! pruned, defaulted and owned
//! ([rules](https://kubernetes.io/docs/tasks/extend-kubernetes/custom-resources/custom-resource-definitions/#specifying-a-structural-schema)).

use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::path::Path;

use super::props::{Additional, Items, Props};

/// A schema's position in the tree.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Level {
    Root,
    Item,
    Field,
}

/// The first OpenAPI keyword in a schema that definitions may not use.
pub(super) fn find_unsupported(props: &Props) -> Option<String> {
    props.subschemas().into_iter().find_map(|props| {
        let used = [
            ("id", !props.id.is_empty()),
            ("schema", !props.schema.is_empty()),
            ("$ref", props.reference.as_ref().is_some_and(|name| !name.is_empty())),
            ("patternProperties", !props.pattern_properties.is_empty()),
            ("dependencies", !props.dependencies.is_empty()),
            ("additionalItems", props.additional_items.is_some()),
            ("definitions", !props.definitions.is_empty()),
        ];
        let has_tuple_items = matches!(&props.items, Some(Items::Tuple(list)) if !list.is_empty());
        let used = used.into_iter().find_map(|(name, used)| used.then_some(name));
        used.map(|name| format!("OpenAPIV3Schema '{name}' is not supported"))
            .or_else(|| has_tuple_items.then(|| "OpenAPIV3Schema 'items' must be a schema, but is an array".to_owned()))
    })
}

/// Checks that a schema is structural.
pub(super) fn validate(props: &Props, at: &Path, errors: &mut ErrorList) {
    validate_node(props, Level::Root, at, errors);
    validate_completeness(props, props, at, at, errors);
}

fn validate_node(props: &Props, level: Level, at: &Path, errors: &mut ErrorList) {
    match props.item() {
        Some(item) => validate_node(item, Level::Item, &at.child("items"), errors),
        None if props.ty == "array" => errors.push(field::required(&at.child("items"), "must be specified")),
        None => {}
    }
    for (name, property) in &props.properties {
        validate_node(property, Level::Field, &at.child("properties").key(name), errors);
    }
    if props.additional_properties.is_some() {
        let at = at.child("additionalProperties");
        if level == Level::Root {
            errors.push(field::forbidden(&at, "must not be used at the root"));
        }
        if props.embedded {
            errors.push(field::forbidden(&at, "must not be used if x-kubernetes-embedded-resource is set"));
        }
        if let Some(additional) = props.additional() {
            validate_node(additional, Level::Field, &at, errors);
        }
    }
    if props.int_or_string {
        for (key, is_set) in [
            ("x-kubernetes-preserve-unknown-fields", props.preserves_unknown_fields()),
            ("x-kubernetes-embedded-resource", props.embedded),
        ] {
            if is_set {
                let detail = "must be false if x-kubernetes-int-or-string is true";
                errors.push(field::invalid(&at.child(key), &true, detail));
            }
        }
    }
    let is_int_or_string = |list: &[Props]| {
        let only = |ty: &str| Props { ty: ty.to_owned(), ..Props::default() };
        list == [only("integer"), only("string")]
    };
    let first = props.all_of.first().is_some_and(|first| is_int_or_string(&first.any_of));
    validate_value_validations(props, is_int_or_string(&props.any_of), first, at, errors);
    validate_type(props, level, at, errors);
    if level == Level::Root || props.embedded {
        validate_metadata(props, level, at, errors);
    }
    if props.embedded && !props.preserves_unknown_fields() && props.properties.is_empty() {
        let detail =
            "must not be empty if x-kubernetes-embedded-resource is true without x-kubernetes-preserve-unknown-fields";
        errors.push(field::required(&at.child("properties"), detail));
    }
}

fn validate_type(props: &Props, level: Level, at: &Path, errors: &mut ErrorList) {
    let (ty, at) = (props.ty.as_str(), at.child("type"));
    if props.embedded && ty != "object" {
        let detail = "must be object if x-kubernetes-embedded-resource is true";
        errors.push(if ty.is_empty() { field::required(&at, detail) } else { field::invalid(&at, ty, detail) });
    } else if ty.is_empty() && !props.int_or_string && !props.preserves_unknown_fields() {
        let location = match level {
            Level::Root => "at the root",
            Level::Item => "for specified array items",
            Level::Field => "for specified object fields",
        };
        errors.push(field::required(&at, format!("must not be empty {location}")));
    }
    if level == Level::Root && !ty.is_empty() && ty != "object" {
        errors.push(field::invalid(&at, ty, "must be object at the root"));
    }
}

/// A schema can place almost no restrictions on an object's metadata.
fn validate_metadata(props: &Props, level: Level, at: &Path, errors: &mut ErrorList) {
    let at = |name: &str| at.child("properties").key(name);
    for name in ["kind", "apiVersion"] {
        if let Some(property) = props.properties.get(name).filter(|property| property.ty != "string") {
            errors.push(field::invalid(&at(name).child("type"), &property.ty, "must be string"));
        }
    }
    let Some(metadata) = props.properties.get("metadata") else { return };
    if metadata.ty != "object" {
        errors.push(field::invalid(&at("metadata").child("type"), &metadata.ty, "must be object"));
    }
    if level != Level::Root {
        return;
    }
    let mut rest = Props { ty: String::new(), default: None, ..metadata.clone() };
    if rest.properties.keys().all(|name| matches!(name.as_str(), "name" | "generateName")) {
        rest.properties.clear();
    }
    if rest != Props::default() {
        let detail = "must not specify anything other than name and generateName, but metadata is implicitly specified";
        errors.push(field::forbidden(&at("metadata"), detail));
    }
}

/// Checks the value validations, apart from the type. The two int-or-string patterns are allowed.
fn validate_value_validations(
    props: &Props,
    skip_any_of: bool,
    skip_first_all_of: bool,
    at: &Path,
    errors: &mut ErrorList,
) {
    if !skip_any_of {
        for (index, props) in props.any_of.iter().enumerate() {
            validate_nested(props, false, &at.child("anyOf").index(index), errors);
        }
    }
    for (index, props) in props.all_of.iter().enumerate() {
        validate_nested(props, skip_first_all_of && index == 0, &at.child("allOf").index(index), errors);
    }
    for (index, props) in props.one_of.iter().enumerate() {
        validate_nested(props, false, &at.child("oneOf").index(index), errors);
    }
    if let Some(props) = &props.not {
        validate_nested(props, false, &at.child("not"), errors);
    }
    if let Some(error) = props.pattern.error() {
        let detail = format!("must be a valid regular expression, but isn't: {error}");
        errors.push(field::invalid(&at.child("pattern"), props.pattern.as_str(), detail));
    }
}

/// A schema under `allOf` and similar keywords may validate values but not specify their types.
fn validate_nested(props: &Props, skip_any_of: bool, at: &Path, errors: &mut ErrorList) {
    validate_value_validations(props, skip_any_of, false, at, errors);
    if let Some(item) = props.item() {
        validate_nested(item, false, &at.child("items"), errors);
    }
    for (name, property) in &props.properties {
        validate_nested(property, false, &at.child("properties").key(name), errors);
    }
    for (key, is_set, expected) in [
        ("type", !props.ty.is_empty(), "empty"),
        (
            "additionalProperties",
            !matches!(props.additional_properties, None | Some(Additional::Allowed(false))),
            "undefined",
        ),
        ("default", props.default.is_some(), "undefined"),
        ("title", !props.title.is_empty(), "empty"),
        ("description", !props.description.is_empty(), "empty"),
        ("nullable", props.nullable, "false"),
        ("x-kubernetes-preserve-unknown-fields", props.preserves_unknown_fields(), "false"),
        ("x-kubernetes-embedded-resource", props.embedded, "false"),
        ("x-kubernetes-int-or-string", props.int_or_string, "false"),
        ("x-kubernetes-list-map-keys", !props.list_map_keys.is_empty(), "empty"),
        ("x-kubernetes-list-type", props.list_type.is_some(), "undefined"),
        ("x-kubernetes-map-type", props.map_type.is_some(), "undefined"),
        ("x-kubernetes-validations", !props.rules.is_empty(), "empty"),
    ] {
        if is_set {
            errors.push(field::forbidden(&at.child(key), format!("must be {expected} to be structural")));
        }
    }
    if props.properties.contains_key("metadata") {
        let at = at.child("properties").key("metadata");
        errors.push(field::forbidden(&at, "must not be specified in a nested context"));
    }
}

/// Every child that `checks` validates must exist in the value's `schema`. `at` is that schema's path, and
/// `checks_path` is the path of the checks.
fn validate_completeness(checks: &Props, schema: &Props, at: &Path, checks_path: &Path, errors: &mut ErrorList) {
    let lists = [("allOf", &checks.all_of), ("anyOf", &checks.any_of), ("oneOf", &checks.one_of)];
    let alternatives = lists.into_iter().flat_map(|(name, list)| {
        list.iter().enumerate().map(move |(index, props)| (checks_path.child(name).index(index), props))
    });
    for (checks_path, checks) in alternatives.chain(checks.not.iter().map(|not| (checks_path.child("not"), &**not))) {
        validate_children_complete(checks, schema, at, &checks_path, errors);
    }
}

fn validate_children_complete(checks: &Props, schema: &Props, at: &Path, checks_path: &Path, errors: &mut ErrorList) {
    validate_completeness(checks, schema, at, checks_path, errors);
    let items = checks.item().map(|checks| (checks, schema.item(), at.child("items"), checks_path.child("items")));
    let properties = checks.properties.iter().map(|(name, checks)| {
        let property_path = |path: &Path| path.child("properties").key(name);
        (checks, schema.properties.get(name), property_path(at), property_path(checks_path))
    });
    for (checks, schema, at, checks_path) in items.into_iter().chain(properties) {
        match schema {
            Some(schema) => validate_children_complete(checks, schema, &at, &checks_path, errors),
            None => errors.push(field::required(&at, format!("because it is defined in {checks_path}"))),
        }
    }
}
