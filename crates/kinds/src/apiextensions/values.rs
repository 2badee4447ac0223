//! Validates a value against an OpenAPI schema, with Kubernetes' messages.

use std::cell::Cell;

use serde_json::{Map, Value};
use trireme_machinery::field::{self, Error, ErrorList};
use trireme_machinery::go;
use trireme_machinery::path::Path;

use super::bounded_errors::BoundedErrors;
use super::props::{Additional, Props};
use super::{formats, ratcheting};

/// The work limit for one value. A unit is about the cost of reading a byte. `allOf` and similar keywords multiply the
/// work, and upstream does not bound it.
const BUDGET: usize = 128 << 20;
/// The cost of visiting a value.
const VISIT_COST: usize = 32;

/// Validates a value. Parts that an update leaves unchanged from `old` are not validated again.
pub(crate) fn validate(props: &Props, value: &Value, old: Option<&Value>, at: &Path, errors: &mut ErrorList) {
    let validator = Validator { at, spent: Cell::new(0) };
    let mut collected = BoundedErrors::default();
    validator.check(props, value, old, "", &mut collected);
    errors.extend(collected.into_errors());
    if validator.spent.get() > BUDGET {
        errors.push(field::forbidden(at, "validation against the schema exceeds its budget"));
    }
}

/// Checks a value.
struct Validator<'a> {
    /// The path of the value.
    at: &'a Path,
    /// How much of the [`BUDGET`] has been used.
    spent: Cell<usize>,
}

// === impl Validator ===

impl Validator<'_> {
    fn spend(&self, units: usize) {
        self.spent.set(self.spent.get().saturating_add(units));
    }

    fn field_path(&self, name: &str) -> Path {
        if name.is_empty() { self.at.clone() } else { self.at.child(name) }
    }

    fn wrong_type(&self, name: &str, expected: &str, found: &str) -> Error {
        let detail = format!("{name} in body must be of type {expected}: {}", go::quote(found));
        field::type_invalid(&self.field_path(name), found, detail)
    }

    fn invalid(&self, name: &str, value: &Value, detail: &str) -> Error {
        field::invalid(&self.field_path(name), value, format!("{name} in body {detail}"))
    }

    /// An error about the schema as a whole, for which upstream names no field.
    fn composite_error(&self, detail: String) -> Error {
        field::invalid(self.at, "", detail)
    }

    fn check(&self, props: &Props, value: &Value, old: Option<&Value>, name: &str, errors: &mut BoundedErrors) {
        if errors.is_full() || ratcheting::is_unchanged(props, value, old) {
            return;
        }
        let length = value.as_str().map_or(0, str::len) + value.as_object().map_or(0, Map::len);
        self.spend((VISIT_COST + name.len() / 8) * (1 + props.required.len()) + props.values.len() + length);
        if self.spent.get() > BUDGET {
            return;
        }
        self.check_type(props, value, name, errors);
        if !value.is_null() {
            self.check_alternatives(props, value, name, errors);
        }
        match value {
            Value::String(text) => self.check_string(props, text, name, errors),
            Value::Number(number) => self.check_number(props, number.as_f64().unwrap_or_default(), value, name, errors),
            Value::Array(items) => self.check_items(props, items, old, name, errors),
            Value::Object(fields) => self.check_fields(props, fields, old, name, errors),
            Value::Null | Value::Bool(_) => {}
        }
        if !props.values.is_empty() && !props.values.iter().any(|allowed| is_equal(allowed, value)) {
            let allowed =
                props.values.iter().map(|value| value.as_str().map_or_else(|| value.to_string(), str::to_owned));
            errors.push(field::not_supported(&self.field_path(name), value, allowed));
        }
    }

    fn check_type(&self, props: &Props, value: &Value, name: &str, errors: &mut BoundedErrors) {
        let expected = if props.int_or_string { "integer,string" } else { props.ty.as_str() };
        let found = type_of(value);
        let is_valid = expected.is_empty()
            || expected.split(',').any(|expected| expected == found)
            || (value.is_null() && props.nullable)
            || (expected == "number" && found == "integer")
            || (expected.starts_with("integer") && value.as_f64().is_some_and(|number| number.fract() == 0.0));
        if is_valid {
            return;
        }
        // Where a schema names a format, upstream compares formats instead.
        let format = match found {
            "integer" | "number" => Some(go::type_name(value)),
            "boolean" | "object" => Some(""),
            _ => None,
        };
        if let Some(format) = format.filter(|_| formats::is_known(&props.ty, &props.format)) {
            errors.push(self.wrong_type(name, &props.format, format));
        } else {
            errors.push(self.wrong_type(name, expected, found));
        }
    }

    fn check_string(&self, props: &Props, text: &str, name: &str, errors: &mut BoundedErrors) {
        let length = i64::try_from(text.chars().count()).unwrap_or(i64::MAX);
        let value = Value::from(text);
        if let Some(max) = props.max_length.filter(|max| length > *max) {
            errors.push(field::too_long(&self.field_path(name), usize::try_from(max).unwrap_or(0)));
        } else if let Some(min) = props.min_length.filter(|min| length < *min) {
            errors.push(self.invalid(name, &value, &format!("should be at least {min} chars long")));
        } else if !props.pattern.matches(text) {
            errors.push(self.invalid(name, &value, &format!("should match '{}'", props.pattern.as_str())));
        }
        if !formats::is_valid(&props.format, text) {
            errors.push(self.wrong_type(name, &props.format, text));
        }
    }

    fn check_number(&self, props: &Props, number: f64, value: &Value, name: &str, errors: &mut BoundedErrors) {
        let Props { ty, format, .. } = props;
        if !formats::is_in_range(ty, format, number) {
            let format =
                if formats::is_known(ty, format) { format!("with format {format}") } else { "(default format)".into() };
            errors.push(self.composite_error(format!("Checked value must be of type {ty} {format} in {name}")));
        }
        let mut reject = |relation: &str, limit: f64| {
            let limit = if value.is_i64() && limit.fract() == 0.0 { limit.to_string() } else { go::float(limit) };
            errors.push(self.invalid(name, value, &format!("should be {relation} {limit}")));
        };
        match props.maximum {
            Some(max) if props.exclusive_maximum && number >= max => reject("less than", max),
            Some(max) if number > max => reject("less than or equal to", max),
            _ => {}
        }
        match props.minimum {
            Some(min) if props.exclusive_minimum && number <= min => reject("greater than", min),
            Some(min) if number < min => reject("greater than or equal to", min),
            _ => {}
        }
        if let Some(factor) = props.multiple_of.filter(|factor| !is_integer(number / factor)) {
            reject("a multiple of", factor);
        }
    }

    fn check_items(&self, props: &Props, items: &[Value], old: Option<&Value>, name: &str, errors: &mut BoundedErrors) {
        if let Some(item) = props.item() {
            for (index, (value, old)) in ratcheting::correlate(props, items, old).enumerate() {
                self.check(item, value, old, &format!("{name}[{index}]"), errors);
            }
        }
        let count = i64::try_from(items.len()).unwrap_or(i64::MAX);
        if let Some(min) = props.min_items.filter(|min| count < *min) {
            errors.push(self.invalid(name, &Value::from(count), &format!("should have at least {min} items")));
        }
        if let Some(max) = props.max_items.filter(|max| count > *max) {
            errors.push(field::too_many(&self.field_path(name), items.len(), usize::try_from(max).unwrap_or(0)));
        }
    }

    fn check_fields(
        &self,
        props: &Props,
        fields: &Map<String, Value>,
        old: Option<&Value>,
        name: &str,
        errors: &mut BoundedErrors,
    ) {
        let path = |key: &str| if name.is_empty() { key.to_owned() } else { format!("{name}.{key}") };
        let count = i64::try_from(fields.len()).unwrap_or(i64::MAX);
        if let Some(min) = props.min_properties.filter(|min| count < *min) {
            errors.push(self.invalid(name, &Value::from(count), &format!("should have at least {min} properties")));
        }
        if let Some(max) = props.max_properties.filter(|max| count > *max) {
            errors.push(field::too_many(&self.field_path(name), fields.len(), usize::try_from(max).unwrap_or(0)));
        }
        for (key, value) in fields {
            if let Some(property) = props.properties.get(key).or_else(|| props.additional()) {
                self.check(property, value, old.and_then(|old| old.get(key)), &path(key), errors);
            } else if props.additional_properties == Some(Additional::Allowed(false)) {
                errors.push(field::invalid(
                    &self.field_path(name),
                    key,
                    format!("{name}.{key} in body is a forbidden property"),
                ));
            }
        }
        for key in props.required.iter().filter(|key| !fields.contains_key(*key)) {
            errors.push(field::required(&self.field_path(&path(key)), ""));
        }
    }

    /// `allOf`, `anyOf`, `oneOf` and `not`.
    fn check_alternatives(&self, props: &Props, value: &Value, name: &str, errors: &mut BoundedErrors) {
        let try_schema = |props: &Props| {
            let mut errors = BoundedErrors::default();
            self.check(props, value, None, name, &mut errors);
            self.spend(errors.bytes() / 4);
            errors
        };
        // How many alternatives match, up to `limit`, and the errors of the one that was most likely intended.
        let choose = |alternatives: &[Props], limit: usize| {
            let mut matching = 0;
            let results = alternatives.iter().map(try_schema).take_while(|errors| {
                matching += usize::from(errors.is_empty());
                matching < limit
            });
            let closest = results.min_by_key(BoundedErrors::len).unwrap_or_default();
            (matching, closest)
        };
        let quoted = format!("\"{name}\"");
        if !props.any_of.is_empty()
            && let (0, closest) = choose(&props.any_of, 1)
        {
            errors.push(self.composite_error(format!("{quoted} must validate at least one schema (anyOf)")));
            errors.extend(closest);
        }
        if !props.one_of.is_empty() {
            let prefix = format!("{quoted} must validate one and only one schema (oneOf).");
            match choose(&props.one_of, usize::MAX) {
                (0, closest) => {
                    errors.push(self.composite_error(format!("{prefix} Found none valid")));
                    errors.extend(closest);
                }
                (1, _) => {}
                (count, _) => errors.push(self.composite_error(format!("{prefix} Found {count} valid alternatives"))),
            }
        }
        let mut failed = 0;
        for failures in props.all_of.iter().map(try_schema).filter(|failures| !failures.is_empty()) {
            failed += 1;
            errors.extend(failures);
        }
        if failed > 0 {
            let suffix = if failed == props.all_of.len() { ". None validated" } else { "" };
            errors.push(self.composite_error(format!("{quoted} must validate all the schemas (allOf){suffix}")));
        }
        if props.not.as_deref().is_some_and(|props| try_schema(props).is_empty()) {
            errors.push(self.composite_error(format!("{quoted} must not validate the schema (not)")));
        }
    }
}

fn type_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "number",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

fn is_equal(a: &Value, b: &Value) -> bool {
    a == b || matches!((a.as_f64(), b.as_f64()), (Some(a), Some(b)) if a == b)
}

/// Whether a number is an integer, allowing for rounding in a division.
fn is_integer(number: f64) -> bool {
    (number - number.round()).abs() < 1e-9
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn errors(item: &Value, items: Vec<&str>) -> ErrorList {
        let props = serde_json::from_value(json!({"type": "array", "items": item})).unwrap();
        let mut errors = ErrorList::new();
        validate(&props, &items.into(), None, &Path::nil(), &mut errors);
        errors
    }

    #[test]
    fn work_and_errors_are_bounded() {
        assert_eq!(errors(&json!({"type": "integer"}), vec!["x"; 5000]).len(), 1000);
        assert_eq!(errors(&json!({"allOf": vec![json!({"minLength": 2}); 2000]}), vec!["x"]).len(), 1000);
        let either = json!({"anyOf": [{"enum": ["y".repeat(8000)]}, {"minLength": 1}]});
        assert!(errors(&either, vec!["x"; 1000]).is_empty());
        let long = "x".repeat(100_000);
        assert!(errors(&json!({"enum": [long]}), vec!["x"; 5000]).len() < 50);
        // A value that could not be fully validated is rejected.
        let [error] = &errors(&json!({"allOf": vec![json!({}); 2000]}), vec![&long; 20])[..] else { panic!() };
        assert!(error.detail.ends_with("exceeds its budget"));
    }
}
