//! The errors that only strict decoding reports.

use std::fmt;

use crate::go;

/// A field that lenient decoding would drop. It is displayed with upstream's message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StrictError {
    /// The path of a field that its type does not have.
    UnknownField(String),
    /// The path of a field that the schema of a custom resource does not have.
    PrunedField(String),
    /// The path of a field that a JSON document has twice.
    DuplicateField(String),
    /// The line and the name of each repeated key of a YAML document.
    DuplicateYamlKeys(Vec<(usize, String)>),
}

impl StrictError {
    /// The path of the field, such as `spec.ports[0].name`. The errors of YAML have none.
    pub fn path(&self) -> Option<&str> {
        match self {
            Self::UnknownField(path) | Self::PrunedField(path) | Self::DuplicateField(path) => Some(path),
            Self::DuplicateYamlKeys(_) => None,
        }
    }
}

impl fmt::Display for StrictError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::UnknownField(path) => write!(f, "unknown field {}", go::quote(path)),
            // Upstream does not escape this path.
            Self::PrunedField(path) => write!(f, "unknown field \"{path}\""),
            Self::DuplicateField(path) => write!(f, "duplicate field {}", go::quote(path)),
            Self::DuplicateYamlKeys(keys) => {
                f.write_str("yaml: unmarshal errors:")?;
                for (line, key) in keys {
                    write!(f, "\n  line {line}: key {} already set in map", go::quote(key))?;
                }
                Ok(())
            }
        }
    }
}

/// The message for a document that strict decoding has rejected.
pub fn strict_error(errors: &[impl fmt::Display]) -> String {
    format!("strict decoding error: {}", messages(errors).join(", "))
}

/// The message of each error.
pub fn messages(errors: &[impl fmt::Display]) -> Vec<String> {
    errors.iter().map(ToString::to_string).collect()
}
