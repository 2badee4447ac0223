//! Validates the selectors of an access review.
//!
//! A requirement that cannot be parsed is dropped, which broadens the review, and the response reports that.

use serde_json::{Value, json};
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::path::Path;
use trireme_machinery::{fields, labels, names};

use super::attributes::{Requirement, Selectors};

const LIST_OPERATORS: &str = "must be specified when `operator` is 'In' or 'NotIn'";
const BARE_OPERATORS: &str = "may not be specified when `operator` is 'Exists' or 'DoesNotExist'";

/// Validates both selectors of `spec.resourceAttributes`.
pub(super) fn validate(attributes: &Value) -> ErrorList {
    let mut errors = ErrorList::new();
    let at = Path::new("spec.resourceAttributes");
    for (name, of_labels) in [("fieldSelector", false), ("labelSelector", true)] {
        let selector = &attributes[name];
        if selector.is_null() {
            continue;
        }
        let path = at.child(name);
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
            check(requirement, of_labels, &path.child("requirements").index(i), &mut errors);
        }
    }
    errors
}

fn check(requirement: &Value, of_labels: bool, at: &Path, errors: &mut ErrorList) {
    let (key, values) = (text(requirement, "key"), list(requirement, "values"));
    if !of_labels && key.is_empty() {
        errors.push(field::required(&at.child("key"), "must be specified"));
    }
    // Unknown operators are accepted, since newer clients may send them.
    match text(requirement, "operator") {
        "In" | "NotIn" if values.is_empty() => errors.push(field::required(&at.child("values"), LIST_OPERATORS)),
        "Exists" | "DoesNotExist" if !values.is_empty() => {
            errors.push(field::forbidden(&at.child("values"), BARE_OPERATORS));
        }
        _ => {}
    }
    if !of_labels {
        return;
    }
    errors
        .extend(names::is_qualified_name(key).into_iter().map(|reason| field::invalid(&at.child("key"), key, reason)));
    for (i, value) in values.iter().enumerate() {
        let (value, path) = (value.as_str().unwrap_or_default(), at.child("values").index(i));
        errors.extend(names::is_label_value(value).into_iter().map(|reason| field::invalid(&path, value, reason)));
    }
}

/// The requirements of both selectors, and an error for any part that could not be parsed.
pub(super) fn read(attributes: &Value) -> (Selectors, Option<String>) {
    let (fields, of_fields) = read_fields(&attributes["fieldSelector"]);
    let (labels, of_labels) = read_labels(&attributes["labelSelector"]);
    let reported: Vec<String> = [("fieldSelector", of_fields), ("labelSelector", of_labels)]
        .into_iter()
        .filter_map(|(name, parse_result)| {
            let how = match parse_result {
                Parsed::All => return None,
                Parsed::Some => "partially ignored",
                Parsed::Nothing => "ignored",
            };
            Some(format!("spec.resourceAttributes.{name} {how} due to parse error"))
        })
        .collect();
    (Selectors { fields, labels }, (!reported.is_empty()).then(|| reported.join("; ")))
}

/// How much of a selector was parsed.
enum Parsed {
    All,
    Some,
    Nothing,
}

impl Parsed {
    fn of(parse_result: usize, all: usize) -> Self {
        match parse_result {
            n if n == all => Self::All,
            0 => Self::Nothing,
            _ => Self::Some,
        }
    }
}

fn read_fields(selector: &Value) -> (Vec<Requirement>, Parsed) {
    let requirements = list(selector, "requirements");
    if requirements.is_empty() {
        return match fields::Selector::parse(text(selector, "rawSelector")) {
            Ok(parsed) => (Requirement::of_fields(&parsed), Parsed::All),
            Err(_) => (Vec::new(), Parsed::Nothing),
        };
    }
    let read = |requirement: &Value| {
        let [value] = list(requirement, "values") else { return None };
        let operator = ["In", "NotIn"].into_iter().find(|known| *known == text(requirement, "operator"))?;
        let values = vec![value.as_str().unwrap_or_default().to_owned()];
        Some(Requirement { key: text(requirement, "key").to_owned(), operator, values })
    };
    let read: Vec<Requirement> = requirements.iter().filter_map(read).collect();
    let parse_result = Parsed::of(read.len(), requirements.len());
    (read, parse_result)
}

fn read_labels(selector: &Value) -> (Vec<Requirement>, Parsed) {
    let requirements = list(selector, "requirements");
    if requirements.is_empty() {
        return match labels::Selector::parse(text(selector, "rawSelector")) {
            Ok(parsed) => (Requirement::of_labels(&parsed), Parsed::All),
            Err(_) => (Vec::new(), Parsed::Nothing),
        };
    }
    let read = |requirement: &Value| {
        let alone = json!({"matchExpressions": [requirement]});
        labels::Selector::from_label_selector(&alone).ok()
    };
    let read: Vec<labels::Selector> = requirements.iter().filter_map(read).collect();
    let parse_result = Parsed::of(read.len(), requirements.len());
    (read.iter().flat_map(Requirement::of_labels).collect(), parse_result)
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

    fn wrong(attributes: Value) -> Vec<String> {
        validate(&attributes).iter().map(ToString::to_string).collect()
    }

    /// As kube-apiserver 1.37 rejects them.
    #[test]
    fn rejects_empty_and_keyless_selectors() {
        assert_eq!(
            wrong(json!({"fieldSelector": {}})),
            ["spec.resourceAttributes.fieldSelector.requirements: Required value: when \
                 spec.resourceAttributes.fieldSelector is specified, requirements or rawSelector is required"]
        );
        assert_eq!(
            wrong(json!({"fieldSelector": {"requirements": [{"operator": "a"}]}})),
            ["spec.resourceAttributes.fieldSelector.requirements[0].key: Required value: must be specified"]
        );
        assert_eq!(wrong(json!({"labelSelector": {"requirements": [{}]}})).len(), 2);
        assert!(wrong(json!({"labelSelector": {"rawSelector": "a=b"}})).is_empty());
    }

    #[test]
    fn unparsable_requirements_are_omitted_and_reported() {
        let (selectors, reported) = read(&json!({
            "fieldSelector": {"requirements": [
                {"key": "spec.nodeName", "operator": "In", "values": ["n1"]},
                {"key": "a", "operator": "Exists"},
            ]},
            "labelSelector": {"rawSelector": "Bad_Value!"},
        }));
        assert_eq!((selectors.fields.len(), selectors.labels.len()), (1, 0));
        assert_eq!(
            reported.unwrap(),
            "spec.resourceAttributes.fieldSelector partially ignored due to parse error; \
             spec.resourceAttributes.labelSelector ignored due to parse error"
        );
        assert!(read(&json!({"fieldSelector": {"rawSelector": "spec.nodeName=n1"}})).1.is_none());
        assert!(read(&Value::Null).1.is_none());
    }
}
