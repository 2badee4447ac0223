//! Errors, with cel-go's messages, which Kubernetes' clients see.

use std::sync::Arc;

use crate::source::Issues;

/// An error in an expression.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    /// A syntax or type error.
    #[error("{0}")]
    Compile(Issues),
    /// The expression type-checks but cannot run, because a literal regular expression is invalid.
    #[error("{0}")]
    Program(Arc<str>),
    /// Evaluation failed for this input. Logical operators may absorb the error.
    #[error("{0}")]
    Evaluate(Arc<str>),
    /// No overload of a function accepts its arguments. It holds the call, if that is known. Logical operators may absorb
    /// the error.
    #[error("no such overload{}", .0.as_ref().map(|call| format!(": {call}")).unwrap_or_default())]
    NoSuchOverload(Option<Arc<str>>),
    /// A map or an object lacks this key. Logical operators may absorb the error.
    #[error("no such key: {0}")]
    NoSuchKey(Arc<str>),
    /// The cost limit was exceeded. No operator absorbs this.
    #[error("operation cancelled: actual cost limit exceeded")]
    Cost,
    /// The evaluation was cancelled. No operator absorbs this.
    #[error("operation interrupted: context deadline exceeded")]
    Interrupted,
}

impl Error {
    /// An evaluation error.
    pub fn evaluate(message: impl Into<Arc<str>>) -> Self {
        Self::Evaluate(message.into())
    }

    /// Kubernetes' message for a rejected expression.
    #[must_use]
    pub fn rejection_message(&self) -> String {
        let step = if matches!(self, Self::Program(_)) { "program instantiation" } else { "compilation" };
        format!("{step} failed: {self}")
    }

    /// Whether it aborts the whole evaluation, rather than one subexpression.
    pub(crate) fn is_fatal(&self) -> bool {
        matches!(self, Self::Cost | Self::Interrupted)
    }

    /// No overload of the function accepts these values.
    #[must_use]
    pub fn no_such_overload() -> Self {
        Self::NoSuchOverload(None)
    }

    /// A failed type conversion.
    #[must_use]
    pub fn conversion(from: &str, to: &str) -> Self {
        Self::evaluate(format!("type conversion error from '{from}' to '{to}'"))
    }
}
