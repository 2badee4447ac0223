//! Whether a value is what its schema says, in the words of Kubernetes' validator of OpenAPI schemas.

use serde_json::{Map, Value};
use trireme_machinery::field::{self, Error, ErrorList};
use trireme_machinery::go;
use trireme_machinery::path::Path;

use super::props::{Additional, Props};
use super::{formats, ratcheting};

/// Says what of a value does not fit. What an update leaves as it was (`old`) is not judged again.
pub(crate) fn validate(props: &Props, value: &Value, old: Option<&Value>, at: &Path, errors: &mut ErrorList) {
    Validator { at }.check(props, value, old, "", errors);
}

/// Checks a value.
struct Validator<'a> {
    /// The path of the value.
    at: &'a Path,
}

// === impl Validator ===

impl Validator<'_> {
    fn place(&self, name: &str) -> Path {
        if name.is_empty() { self.at.clone() } else { self.at.child(name) }
    }

    fn wrong_type(&self, name: &str, wanted: &str, found: &str) -> Error {
        let why = format!("{name} in body must be of type {wanted}: {}", go::quote(found));
        field::type_invalid(&self.place(name), found, why)
    }

    fn invalid(&self, name: &str, value: &Value, why: &str) -> Error {
        field::invalid(&self.place(name), value, format!("{name} in body {why}"))
    }

    /// About the schema as a whole: upstream names no field there.
    fn composite(&self, why: String) -> Error {
        field::invalid(self.at, "", why)
    }

    fn check(&self, props: &Props, value: &Value, old: Option<&Value>, name: &str, errors: &mut ErrorList) {
        if ratcheting::is_unchanged(props, value, old) {
            return;
        }
        self.check_type(props, value, name, errors);
        if !value.is_null() {
            self.check_alternatives(props, value, name, errors);
        }
        match value {
            Value::String(text) => self.check_text(props, text, name, errors),
            Value::Number(number) => self.check_number(props, number.as_f64().unwrap_or_default(), value, name, errors),
            Value::Array(items) => self.check_items(props, items, old, name, errors),
            Value::Object(fields) => self.check_fields(props, fields, old, name, errors),
            Value::Null | Value::Bool(_) => {}
        }
        if !props.values.is_empty() && !props.values.iter().any(|known| is_same(known, value)) {
            let known =
                props.values.iter().map(|value| value.as_str().map_or_else(|| value.to_string(), str::to_owned));
            errors.push(field::not_supported(&self.place(name), value, known));
        }
    }

    fn check_type(&self, props: &Props, value: &Value, name: &str, errors: &mut ErrorList) {
        let wanted = if props.int_or_string { "integer,string" } else { props.ty.as_str() };
        let found = type_of(value);
        let fits = wanted.is_empty()
            || wanted.split(',').any(|wanted| wanted == found)
            || (value.is_null() && props.nullable)
            || (wanted == "number" && found == "integer")
            || (wanted.starts_with("integer") && value.as_f64().is_some_and(|number| number.fract() == 0.0));
        if fits {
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
            errors.push(self.wrong_type(name, wanted, found));
        }
    }

    fn check_text(&self, props: &Props, text: &str, name: &str, errors: &mut ErrorList) {
        let length = i64::try_from(text.chars().count()).unwrap_or(i64::MAX);
        let value = Value::from(text);
        if let Some(most) = props.max_length.filter(|most| length > *most) {
            errors.push(field::too_long(&self.place(name), usize::try_from(most).unwrap_or(0)));
        } else if let Some(least) = props.min_length.filter(|least| length < *least) {
            errors.push(self.invalid(name, &value, &format!("should be at least {least} chars long")));
        } else if !props.pattern.matches(text) {
            errors.push(self.invalid(name, &value, &format!("should match '{}'", props.pattern.as_str())));
        }
        if !formats::fits(&props.format, text) {
            errors.push(self.wrong_type(name, &props.format, text));
        }
    }

    fn check_number(&self, props: &Props, number: f64, value: &Value, name: &str, errors: &mut ErrorList) {
        let Props { ty, format, .. } = props;
        if !formats::holds(ty, format, number) {
            let format =
                if formats::is_known(ty, format) { format!("with format {format}") } else { "(default format)".into() };
            errors.push(self.composite(format!("Checked value must be of type {ty} {format} in {name}")));
        }
        let mut refuse = |why: &str, limit: f64| {
            let limit = if value.is_i64() && limit.fract() == 0.0 { limit.to_string() } else { go::float(limit) };
            errors.push(self.invalid(name, value, &format!("should be {why} {limit}")));
        };
        match props.maximum {
            Some(most) if props.exclusive_maximum && number >= most => refuse("less than", most),
            Some(most) if number > most => refuse("less than or equal to", most),
            _ => {}
        }
        match props.minimum {
            Some(least) if props.exclusive_minimum && number <= least => refuse("greater than", least),
            Some(least) if number < least => refuse("greater than or equal to", least),
            _ => {}
        }
        if let Some(factor) = props.multiple_of.filter(|factor| !is_whole(number / factor)) {
            refuse("a multiple of", factor);
        }
    }

    fn check_items(&self, props: &Props, items: &[Value], old: Option<&Value>, name: &str, errors: &mut ErrorList) {
        if let Some(item) = props.item() {
            for (index, (value, old)) in ratcheting::correlate(props, items, old).enumerate() {
                self.check(item, value, old, &format!("{name}[{index}]"), errors);
            }
        }
        let count = i64::try_from(items.len()).unwrap_or(i64::MAX);
        if let Some(least) = props.min_items.filter(|least| count < *least) {
            errors.push(self.invalid(name, &Value::from(count), &format!("should have at least {least} items")));
        }
        if let Some(most) = props.max_items.filter(|most| count > *most) {
            errors.push(field::too_many(&self.place(name), items.len(), usize::try_from(most).unwrap_or(0)));
        }
    }

    fn check_fields(
        &self,
        props: &Props,
        fields: &Map<String, Value>,
        old: Option<&Value>,
        name: &str,
        errors: &mut ErrorList,
    ) {
        let path = |key: &str| if name.is_empty() { key.to_owned() } else { format!("{name}.{key}") };
        let count = i64::try_from(fields.len()).unwrap_or(i64::MAX);
        if let Some(least) = props.min_properties.filter(|least| count < *least) {
            errors.push(self.invalid(name, &Value::from(count), &format!("should have at least {least} properties")));
        }
        if let Some(most) = props.max_properties.filter(|most| count > *most) {
            errors.push(field::too_many(&self.place(name), fields.len(), usize::try_from(most).unwrap_or(0)));
        }
        for (key, value) in fields {
            if let Some(property) = props.properties.get(key).or_else(|| props.additional()) {
                self.check(property, value, old.and_then(|old| old.get(key)), &path(key), errors);
            } else if props.additional_properties == Some(Additional::Allowed(false)) {
                errors.push(field::invalid(
                    &self.place(name),
                    key,
                    format!("{name}.{key} in body is a forbidden property"),
                ));
            }
        }
        for key in props.required.iter().filter(|key| !fields.contains_key(*key)) {
            errors.push(field::required(&self.place(&path(key)), ""));
        }
    }

    /// `allOf`, `anyOf`, `oneOf` and `not`.
    fn check_alternatives(&self, props: &Props, value: &Value, name: &str, errors: &mut ErrorList) {
        let judge = |props: &Props| {
            let mut errors = ErrorList::new();
            self.check(props, value, None, name, &mut errors);
            errors
        };
        let shown = format!("\"{name}\"");
        if !props.any_of.is_empty() {
            let judged: Vec<ErrorList> = props.any_of.iter().map(judge).collect();
            if judged.iter().all(|errors| !errors.is_empty()) {
                errors.push(self.composite(format!("{shown} must validate at least one schema (anyOf)")));
                errors.extend(nearest(judged));
            }
        }
        if !props.one_of.is_empty() {
            let judged: Vec<ErrorList> = props.one_of.iter().map(judge).collect();
            let found = judged.iter().filter(|errors| errors.is_empty()).count();
            let only = format!("{shown} must validate one and only one schema (oneOf).");
            match found {
                0 => {
                    errors.push(self.composite(format!("{only} Found none valid")));
                    errors.extend(nearest(judged));
                }
                1 => {}
                several => errors.push(self.composite(format!("{only} Found {several} valid alternatives"))),
            }
        }
        if !props.all_of.is_empty() {
            let judged: Vec<ErrorList> = props.all_of.iter().map(judge).collect();
            let failed = judged.iter().filter(|errors| !errors.is_empty()).count();
            errors.extend(judged.into_iter().flatten());
            if failed > 0 {
                let none = if failed == props.all_of.len() { ". None validated" } else { "" };
                errors.push(self.composite(format!("{shown} must validate all the schemas (allOf){none}")));
            }
        }
        if props.not.as_deref().is_some_and(|props| judge(props).is_empty()) {
            errors.push(self.composite(format!("{shown} must not validate the schema (not)")));
        }
    }
}

/// The mistakes of the alternative that was most likely meant.
fn nearest(judged: Vec<ErrorList>) -> ErrorList {
    judged.into_iter().min_by_key(Vec::len).unwrap_or_default()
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

fn is_same(one: &Value, other: &Value) -> bool {
    one == other || matches!((one.as_f64(), other.as_f64()), (Some(one), Some(other)) if one == other)
}

/// Whether a number is whole but for what is lost in a division.
fn is_whole(number: f64) -> bool {
    (number - number.round()).abs() < 1e-9
}
