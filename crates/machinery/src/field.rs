//! Validation errors, with Kubernetes' types and messages.
//!
//! Validators collect them in an [`ErrorList`], which [`crate::status::Status::invalid`] turns into a response.

use std::collections::HashSet;
use std::fmt;

use serde::Serialize;
use serde_json::Value;

use crate::go;
use crate::names;
use crate::path::Path;

/// An object's validation errors, in the order they were found.
pub type ErrorList = Vec<Error>;

/// The type of a validation error.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ErrorType {
    /// The value refers to something that does not exist.
    NotFound,
    /// A value is required.
    Required,
    /// The value must be unique.
    Duplicate,
    /// The value is malformed.
    Invalid,
    /// The value is not one of the supported values.
    NotSupported,
    /// The value is well-formed, but not allowed in this context.
    Forbidden,
    /// The value has too many characters or bytes.
    TooLong,
    /// The list has too many items.
    TooMany,
    /// The value has too few characters.
    TooShort,
    /// The server could not check the field.
    Internal,
    /// The value has the wrong type.
    TypeInvalid,
}

/// A validation error in one field.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Error {
    /// The error type.
    pub error_type: ErrorType,
    /// The path of the field.
    pub field: String,
    /// The invalid value; `None` if it is omitted.
    pub bad_value: Option<Value>,
    /// The formatted value, which overrides `bad_value` in messages. Kubernetes sometimes prints its own types, with
    /// fields in declaration order.
    pub shown: Option<String>,
    /// Details; may be empty.
    pub detail: String,
}

// === impl ErrorType ===

impl ErrorType {
    /// The `reason` of the cause in a Status.
    pub fn reason(self) -> &'static str {
        match self {
            Self::NotFound => "FieldValueNotFound",
            Self::Required => "FieldValueRequired",
            Self::Duplicate => "FieldValueDuplicate",
            Self::Invalid => "FieldValueInvalid",
            Self::NotSupported => "FieldValueNotSupported",
            Self::Forbidden => "FieldValueForbidden",
            Self::TooLong => "FieldValueTooLong",
            Self::TooMany => "FieldValueTooMany",
            Self::TooShort => "FieldValueTooShort",
            Self::Internal => "InternalError",
            Self::TypeInvalid => "FieldValueTypeInvalid",
        }
    }

    fn description(self) -> &'static str {
        match self {
            Self::NotFound => "Not found",
            Self::Required => "Required value",
            Self::Duplicate => "Duplicate value",
            Self::Invalid | Self::TypeInvalid => "Invalid value",
            Self::NotSupported => "Unsupported value",
            Self::Forbidden => "Forbidden",
            Self::TooLong => "Too long",
            Self::TooMany => "Too many",
            Self::TooShort => "Too short",
            Self::Internal => "Internal error",
        }
    }

    fn shows_value(self) -> bool {
        !matches!(self, Self::Required | Self::Forbidden | Self::TooLong | Self::TooShort | Self::Internal)
    }
}

// === impl Error ===

impl Error {
    fn new(error_type: ErrorType, field: &Path, bad_value: Option<Value>, detail: impl Into<String>) -> Self {
        Self { error_type, field: field.to_string(), bad_value, shown: None, detail: detail.into() }
    }

    /// Prints the value as `text`.
    #[must_use]
    pub fn with_formatted_value(mut self, text: impl Into<String>) -> Self {
        self.shown = Some(text.into());
        self
    }

    /// Omits the value, for values that are too large to print.
    #[must_use]
    pub fn without_value(mut self) -> Self {
        self.bad_value = None;
        self
    }

    /// The message without the field, as it appears in a Status' causes.
    pub fn body(&self) -> String {
        let description = self.error_type.description();
        let mut text = match (&self.shown, &self.bad_value) {
            (Some(shown), _) => format!("{description}: {shown}"),
            (None, Some(value)) if self.error_type.shows_value() => format!("{description}: {}", format_value(value)),
            _ => description.to_owned(),
        };
        if !self.detail.is_empty() {
            text.push_str(": ");
            text.push_str(&self.detail);
        }
        text
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.field, self.body())
    }
}

impl std::error::Error for Error {}

fn format_value(value: &Value) -> String {
    match value {
        Value::String(text) => go::quote(text),
        Value::Number(number) if number.is_f64() => go::float(number.as_f64().unwrap_or_default()),
        other => go::json(other),
    }
}

/// Joins errors into one message. Duplicates are removed, and several errors are enclosed in brackets.
pub fn aggregate(errors: &[impl fmt::Display]) -> String {
    let mut seen = HashSet::with_capacity(errors.len());
    let mut messages: Vec<String> = errors.iter().map(ToString::to_string).collect();
    messages.retain(|message| seen.insert(message.clone()));
    match messages.len() {
        1 => messages.remove(0),
        _ => format!("[{}]", messages.join(", ")),
    }
}

/// Callers outside this workspace may pass any type, so a value without a JSON form is shown as null instead of panicking.
fn value_of<T: Serialize + ?Sized>(value: &T) -> Option<Value> {
    Some(serde_json::to_value(value).unwrap_or_default())
}

/// A value is required.
pub fn required(field: &Path, detail: impl Into<String>) -> Error {
    Error::new(ErrorType::Required, field, None, detail)
}

/// The value is malformed.
pub fn invalid<T: Serialize + ?Sized>(field: &Path, value: &T, detail: impl Into<String>) -> Error {
    Error::new(ErrorType::Invalid, field, value_of(value), detail)
}

/// The value has the wrong type.
pub fn type_invalid<T: Serialize + ?Sized>(field: &Path, value: &T, detail: impl Into<String>) -> Error {
    Error::new(ErrorType::TypeInvalid, field, value_of(value), detail)
}

/// The value is not one of `supported`.
pub fn not_supported<T, S>(field: &Path, value: &T, supported: impl IntoIterator<Item = S>) -> Error
where
    T: Serialize + ?Sized,
    S: AsRef<str>,
{
    let supported: Vec<String> = supported.into_iter().map(|value| go::quote(value.as_ref())).collect();
    let detail =
        if supported.is_empty() { String::new() } else { format!("supported values: {}", supported.join(", ")) };
    Error::new(ErrorType::NotSupported, field, value_of(value), detail)
}

/// The value is well-formed, but not allowed in this context.
pub fn forbidden(field: &Path, detail: impl Into<String>) -> Error {
    Error::new(ErrorType::Forbidden, field, None, detail)
}

/// The value refers to something that does not exist.
pub fn not_found<T: Serialize + ?Sized>(field: &Path, value: &T) -> Error {
    Error::new(ErrorType::NotFound, field, value_of(value), "")
}

/// The value must be unique.
pub fn duplicate<T: Serialize + ?Sized>(field: &Path, value: &T) -> Error {
    Error::new(ErrorType::Duplicate, field, value_of(value), "")
}

/// The value has more than `max` bytes.
pub fn too_long(field: &Path, max: usize) -> Error {
    Error::new(ErrorType::TooLong, field, None, format!("may not be more than {max} {}", plural(max, "byte")))
}

/// The list has more than `max` items.
pub fn too_many(field: &Path, actual: usize, max: usize) -> Error {
    Error::new(ErrorType::TooMany, field, value_of(&actual), format!("must have at most {max} {}", plural(max, "item")))
}

/// The field could not be checked.
pub fn internal(field: &Path, error: impl fmt::Display) -> Error {
    Error::new(ErrorType::Internal, field, None, error.to_string())
}

/// Validates a domain-prefixed path, such as `example.com/name`.
pub fn domain_prefixed_path(field: &Path, text: &str) -> ErrorList {
    if text.is_empty() {
        return vec![required(field, "")];
    }
    let Some((host, path)) = text.split_once('/').filter(|(host, path)| !host.is_empty() && !path.is_empty()) else {
        return vec![invalid(field, text, "must be a domain-prefixed path (such as \"acme.io/foo\")")];
    };
    let mut errors: ErrorList =
        names::is_dns1123_subdomain(host).into_iter().map(|detail| invalid(field, host, detail)).collect();
    if !path.bytes().all(|b| b.is_ascii_alphanumeric() || b"/-._~%!$&'()*+,;=:".contains(&b)) {
        let detail = names::regex_error("Invalid path", r"[A-Za-z0-9/\-._~%!$&'()*+,;=:]+", &[]);
        errors.push(invalid(field, path, detail));
    }
    errors
}

fn plural(count: usize, word: &str) -> String {
    if count == 1 { word.to_owned() } else { format!("{word}s") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_match_upstream() {
        let path = Path::new("spec").child("type");
        assert_eq!(required(&path, "").to_string(), "spec.type: Required value");
        assert_eq!(
            not_supported(&path, "x", ["A", "B"]).to_string(),
            "spec.type: Unsupported value: \"x\": supported values: \"A\", \"B\""
        );
        assert_eq!(invalid(&path, &-1, "must be positive").body(), "Invalid value: -1: must be positive");
        assert_eq!(invalid(&path, &serde_json::json!({"b": null}), "no").body(), "Invalid value: {\"b\":null}: no");
        assert_eq!(too_long(&path, 1).body(), "Too long: may not be more than 1 byte");
        assert_eq!(too_many(&path, 3, 2).body(), "Too many: 3: must have at most 2 items");
        assert_eq!(duplicate(&path, "a").body(), "Duplicate value: \"a\"");
        assert_eq!(type_invalid(&path, "x", "d").error_type.reason(), "FieldValueTypeInvalid");
    }

    #[test]
    fn several_errors_are_bracketed_and_deduplicated() {
        let a = required(&Path::new("a"), "");
        let b = forbidden(&Path::new("b"), "no");
        assert_eq!(aggregate(&[a.clone(), a.clone()]), "a: Required value");
        assert_eq!(aggregate(&[a.clone(), b, a]), "[a: Required value, b: Forbidden: no]");
    }
}
