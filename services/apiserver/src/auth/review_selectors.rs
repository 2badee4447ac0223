//! Validates the selectors of an access review.
//!
//! A requirement that cannot be parsed is dropped, which broadens the review, and the response reports that.

use serde_json::{Value, json};
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::path::Path;
use trireme_machinery::{fields, labels, names};

use super::attributes::{Requirement, Selectors};

const VALUES_REQUIRED: &str = "must be specified when `operator` is 'In' or 'NotIn'";
const VALUES_FORBIDDEN: &str = "may not be specified when `operator` is 'Exists' or 'DoesNotExist'";

/// Validates both selectors of `spec.resourceAttributes`.
pub(super) fn validate(attributes: &Value) -> ErrorList {
    let mut errors = ErrorList::new();
    let root = Path::new("spec.resourceAttributes");
    for (name, is_label_selector) in [("fieldSelector", false), ("labelSelector", true)] {
        let selector = &attributes[name];
        if selector.is_null() {
            continue;
        }
        let path = root.child(name);
        let (raw, requirements) = (text(selector, "rawSelector"), list(selector, "requirements"));
        if !raw.is_empty() && !requirements.is_empty() {
            let reason = "may not specified at the same time as requirements";
            errors.push(field::invalid(&path.child("rawSelector"), raw, reason));
        }
        if raw.is_empty() && requirements.is_empty() {
            let reason = format!("when {path} is specified, requirements or rawSelector is required");
            errors.push(field::required(&path.child("requirements"), reason));
        }
        for (i, requirement) in requirements.iter().enumerate() {
            validate_requirement(requirement, is_label_selector, &path.child("requirements").index(i), &mut errors);
        }
    }
    errors
}

fn validate_requirement(requirement: &Value, is_label_selector: bool, parent: &Path, errors: &mut ErrorList) {
    let (key, values) = (text(requirement, "key"), list(requirement, "values"));
    if !is_label_selector && key.is_empty() {
        errors.push(field::required(&parent.child("key"), "must be specified"));
    }
    // Unknown operators are accepted, since newer clients may send them.
    match text(requirement, "operator") {
        "In" | "NotIn" if values.is_empty() => errors.push(field::required(&parent.child("values"), VALUES_REQUIRED)),
        "Exists" | "DoesNotExist" if !values.is_empty() => {
            errors.push(field::forbidden(&parent.child("values"), VALUES_FORBIDDEN));
        }
        _ => {}
    }
    if !is_label_selector {
        return;
    }
    errors.extend(
        names::is_qualified_name(key).into_iter().map(|reason| field::invalid(&parent.child("key"), key, reason)),
    );
    for (i, value) in values.iter().enumerate() {
        let (value, path) = (value.as_str().unwrap_or_default(), parent.child("values").index(i));
        errors.extend(names::is_label_value(value).into_iter().map(|reason| field::invalid(&path, value, reason)));
    }
}

/// The requirements of both selectors, and an error for any part that could not be parsed.
pub(super) fn read(attributes: &Value) -> (Selectors, Option<String>) {
    let (fields, fields_result) = read_fields(&attributes["fieldSelector"]);
    let (labels, labels_result) = read_labels(&attributes["labelSelector"]);
    let errors: Vec<String> = [("fieldSelector", fields_result), ("labelSelector", labels_result)]
        .into_iter()
        .filter_map(|(name, parse_result)| {
            let outcome = match parse_result {
                Parsed::All => return None,
                Parsed::Partial => "partially ignored",
                Parsed::Nothing => "ignored",
            };
            Some(format!("spec.resourceAttributes.{name} {outcome} due to parse error"))
        })
        .collect();
    (Selectors { fields, labels }, (!errors.is_empty()).then(|| errors.join("; ")))
}

/// How much of a selector was parsed.
enum Parsed {
    All,
    Partial,
    Nothing,
}

impl Parsed {
    fn from_counts(parsed: usize, total: usize) -> Self {
        match parsed {
            n if n == total => Self::All,
            0 => Self::Nothing,
            _ => Self::Partial,
        }
    }
}

fn read_fields(selector: &Value) -> (Vec<Requirement>, Parsed) {
    let requirements = list(selector, "requirements");
    if requirements.is_empty() {
        return match fields::Selector::parse(text(selector, "rawSelector")) {
            Ok(parsed) => (Requirement::from_field_selector(&parsed), Parsed::All),
            Err(_) => (Vec::new(), Parsed::Nothing),
        };
    }
    let parse = |requirement: &Value| {
        let [value] = list(requirement, "values") else { return None };
        let operator = ["In", "NotIn"].into_iter().find(|supported| *supported == text(requirement, "operator"))?;
        let values = vec![value.as_str().unwrap_or_default().to_owned()];
        Some(Requirement { key: text(requirement, "key").to_owned(), operator, values })
    };
    let parsed: Vec<Requirement> = requirements.iter().filter_map(parse).collect();
    let parse_result = Parsed::from_counts(parsed.len(), requirements.len());
    (parsed, parse_result)
}

fn read_labels(selector: &Value) -> (Vec<Requirement>, Parsed) {
    let requirements = list(selector, "requirements");
    if requirements.is_empty() {
        return match labels::Selector::parse(text(selector, "rawSelector")) {
            Ok(parsed) => (Requirement::from_label_selector(&parsed), Parsed::All),
            Err(_) => (Vec::new(), Parsed::Nothing),
        };
    }
    let parse = |requirement: &Value| {
        let single = json!({"matchExpressions": [requirement]});
        labels::Selector::from_label_selector(&single).ok()
    };
    let parsed: Vec<labels::Selector> = requirements.iter().filter_map(parse).collect();
    let parse_result = Parsed::from_counts(parsed.len(), requirements.len());
    (parsed.iter().flat_map(Requirement::from_label_selector).collect(), parse_result)
}

fn text<'a>(value: &'a Value, key: &str) -> &'a str {
    value[key].as_str().unwrap_or_default()
}

fn list<'a>(value: &'a Value, key: &str) -> &'a [Value] {
    value[key].as_array().map_or(&[], Vec::as_slice)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn errors_for(attributes: Value) -> Vec<String> {
        validate(&attributes).iter().map(ToString::to_string).collect()
    }

    /// The messages are those of kube-apiserver 1.37.
    #[test]
    fn rejects_empty_and_keyless_selectors() {
        assert_eq!(
            errors_for(json!({"fieldSelector": {}})),
            ["spec.resourceAttributes.fieldSelector.requirements: Required value: when \
                 spec.resourceAttributes.fieldSelector is specified, requirements or rawSelector is required"]
        );
        assert_eq!(
            errors_for(json!({"fieldSelector": {"requirements": [{"operator": "a"}]}})),
            ["spec.resourceAttributes.fieldSelector.requirements[0].key: Required value: must be specified"]
        );
        assert_eq!(errors_for(json!({"labelSelector": {"requirements": [{}]}})).len(), 2);
        assert!(errors_for(json!({"labelSelector": {"rawSelector": "a=b"}})).is_empty());
    }

    #[test]
    fn unparsable_requirements_are_omitted_and_reported() {
        let (selectors, error) = read(&json!({
            "fieldSelector": {"requirements": [
                {"key": "spec.nodeName", "operator": "In", "values": ["n1"]},
                {"key": "a", "operator": "Exists"},
            ]},
            "labelSelector": {"rawSelector": "Bad_Value!"},
        }));
        assert_eq!((selectors.fields.len(), selectors.labels.len()), (1, 0));
        assert_eq!(
            error.unwrap(),
            "spec.resourceAttributes.fieldSelector partially ignored due to parse error; \
             spec.resourceAttributes.labelSelector ignored due to parse error"
        );
        assert!(read(&json!({"fieldSelector": {"rawSelector": "spec.nodeName=n1"}})).1.is_none());
        assert!(read(&Value::Null).1.is_none());
    }
}
