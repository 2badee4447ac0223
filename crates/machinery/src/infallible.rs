//! Operations that fail only because of a bug in the calling code, and never because of its input.
//!
//! They panic, because an empty value in place of the result would be stored or sent as if it were correct.

use std::fmt::Display;

use regex::Regex;
use serde::Serialize;
use serde_json::Value;

/// Unwraps the result of serializing a value into memory.
///
/// # Panics
/// The value has no JSON form, such as a map whose keys are not strings.
#[track_caller]
pub fn serialized<T>(result: Result<T, impl Display>) -> T {
    match result {
        Ok(json) => json,
        Err(error) => panic!("failed to serialize a value: {error}"),
    }
}

/// Like [`serde_json::to_value`]. It panics as [`serialized`] does.
#[track_caller]
pub fn to_value(value: impl Serialize) -> Value {
    serialized(serde_json::to_value(value))
}

/// Like [`serde_json::to_vec`]. It panics as [`serialized`] does.
#[track_caller]
pub fn to_vec<T: Serialize + ?Sized>(value: &T) -> Vec<u8> {
    serialized(serde_json::to_vec(value))
}

/// Like [`serde_json::to_string`]. It panics as [`serialized`] does.
#[track_caller]
pub fn to_string<T: Serialize + ?Sized>(value: &T) -> String {
    serialized(serde_json::to_string(value))
}

/// Compiles a regular expression that consists only of constants.
///
/// # Panics
/// The pattern is invalid.
#[track_caller]
#[allow(clippy::expect_used, reason = "the pattern is a constant, so any test that uses it finds the error")]
pub fn regex(pattern: &str) -> Regex {
    Regex::new(pattern).expect("invalid constant pattern")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    #[should_panic(expected = "key must be a string")]
    fn a_value_without_a_json_form_is_not_serialized_as_empty() {
        to_vec(&BTreeMap::from([((1, 2), 3)]));
    }

    #[test]
    #[should_panic(expected = "invalid constant pattern")]
    fn an_invalid_pattern_is_reported() {
        regex("(");
    }
}
