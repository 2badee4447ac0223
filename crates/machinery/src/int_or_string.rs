//! `IntOrString`: a port by number or name, or a count that may be a percentage.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::Error;
use crate::go::quote;

/// An integer or a string.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(untagged)]
pub enum IntOrString {
    /// An integer.
    Int(i32),
    /// A string.
    String(String),
}

// === impl IntOrString ===

impl IntOrString {
    /// Returns the integer, or the percentage of `total`. Any other string is an error.
    pub fn scaled(&self, total: i32, round_up: bool) -> Result<i32, Error> {
        let text = match self {
            Self::Int(number) => return Ok(*number),
            Self::String(text) => text,
        };
        let invalid = |detail: String| Error::IntOrString(format!("invalid value for IntOrString: {detail}"));
        let digits =
            text.strip_suffix('%').ok_or_else(|| invalid("invalid type: string is not a percentage".to_owned()))?;
        let percent: i64 = digits.parse().map_err(|_| {
            invalid(format!("invalid value {}: strconv.Atoi: parsing {}: invalid syntax", quote(text), quote(digits)))
        })?;
        let exact = percent as f64 * f64::from(total) / 100.0;
        Ok(if round_up { exact.ceil() } else { exact.floor() } as i32)
    }
}

impl fmt::Display for IntOrString {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Int(number) => write!(f, "{number}"),
            Self::String(text) => f.write_str(text),
        }
    }
}

impl From<i32> for IntOrString {
    fn from(number: i32) -> Self {
        Self::Int(number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scales_percentages() {
        let quarter = IntOrString::String("25%".into());
        assert_eq!(quarter.scaled(10, true), Ok(3));
        assert_eq!(quarter.scaled(10, false), Ok(2));
        assert_eq!(IntOrString::Int(7).scaled(1, true), Ok(7));
        assert_eq!(
            IntOrString::String("x".into()).scaled(1, true).unwrap_err().to_string(),
            "invalid value for IntOrString: invalid type: string is not a percentage"
        );
        assert_eq!(
            IntOrString::String("x%".into()).scaled(1, true).unwrap_err().to_string(),
            "invalid value for IntOrString: invalid value \"x%\": strconv.Atoi: parsing \"x\": invalid syntax"
        );
    }
}
