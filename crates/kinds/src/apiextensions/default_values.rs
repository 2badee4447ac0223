//! Validates the defaults in a schema against that schema.

use serde_json::Value;
use trireme_cel::{Interrupt, Meter, limit};
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::path::Path;

use super::cel::Rules;
use super::props::Props;
use super::{embedded, values};

/// Validates the defaults of a structural schema.
pub(super) fn validate(props: &Props, at: &Path, interrupt: Option<&Interrupt>, errors: &mut ErrorList) {
    validate_node(props, at, false, &mut Meter::new(limit::REQUEST), interrupt, errors);
}

/// Metadata fields are allowed whether or not the schema lists them. Each check of a default relies on the earlier
/// ones, as in upstream's `ValidateDefaults`.
fn validate_node(
    props: &Props,
    at: &Path,
    in_metadata: bool,
    meter: &mut Meter,
    interrupt: Option<&Interrupt>,
    errors: &mut ErrorList,
) {
    if let Some(default) = &props.default {
        let at = at.child("default");
        if !in_metadata && !has_only_known_fields(props, default) {
            errors.push(field::invalid(&at, default, "must not have unknown fields"));
        }
        let error_count = errors.len();
        embedded::validate(props, default, &at, errors);
        if errors.len() == error_count {
            values::validate(props, default, None, &at, errors);
        }
        if errors.len() == error_count && meter.spent() < limit::REQUEST {
            errors.extend(Rules::check_default(props, default, &at, meter, interrupt));
        }
    }
    if let Some(item) = props.item() {
        validate_node(item, &at.child("items"), in_metadata, meter, interrupt, errors);
    }
    for (name, property) in &props.properties {
        let in_metadata = in_metadata || (props.embedded && name == "metadata");
        validate_node(property, &at.child("properties").key(name), in_metadata, meter, interrupt, errors);
    }
}

/// Whether the schema knows all fields of a value.
fn has_only_known_fields(props: &Props, value: &Value) -> bool {
    match value {
        Value::Object(map) => map.iter().all(|(key, value)| {
            let property = props.properties.get(key).or_else(|| props.additional());
            let allows_unknown = props.preserves_unknown_fields() || props.additional_properties.is_some();
            let is_meta = props.embedded && matches!(key.as_str(), "apiVersion" | "kind" | "metadata");
            is_meta || property.map_or(allows_unknown, |property| has_only_known_fields(property, value))
        }),
        Value::Array(items) => {
            props.preserves_unknown_fields()
                || items.iter().all(|value| props.item().is_none_or(|item| has_only_known_fields(item, value)))
        }
        _ => true,
    }
}
