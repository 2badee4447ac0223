//! Errors, with cel-go's messages, which Kubernetes' clients see.

use std::sync::Arc;

use crate::source::Issues;

/// What can go wrong with an expression.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    /// It is no expression, or its types do not fit.
    #[error("{0}")]
    Compile(Issues),
    /// Its types fit, and yet it can't run: a regular expression that is written out is none.
    #[error("{0}")]
    Program(Arc<str>),
    /// It has no value for what it was given. Logical operators may make up for it.
    #[error("{0}")]
    Evaluate(Arc<str>),
    /// It took more than it may: nothing makes up for that.
    #[error("operation cancelled: actual cost limit exceeded")]
    Cost,
    /// Nobody waits for its value any more: nothing makes up for that either.
    #[error("operation interrupted: context deadline exceeded")]
    Interrupted,
}

impl Error {
    /// An evaluation that failed.
    pub fn evaluate(message: impl Into<Arc<str>>) -> Self {
        Self::Evaluate(message.into())
    }

    /// Why an expression is refused, as Kubernetes tells it.
    #[must_use]
    pub fn refusal(&self) -> String {
        let step = if matches!(self, Self::Program(_)) { "program instantiation" } else { "compilation" };
        format!("{step} failed: {self}")
    }

    /// Whether it ends everything, and not only what failed of it.
    pub(crate) fn is_final(&self) -> bool {
        matches!(self, Self::Cost | Self::Interrupted)
    }

    /// No variant of the function takes these values.
    #[must_use]
    pub fn no_such_overload() -> Self {
        Self::evaluate("no such overload")
    }

    /// A value that is no value of another type.
    #[must_use]
    pub fn conversion(from: &str, to: &str) -> Self {
        Self::evaluate(format!("type conversion error from '{from}' to '{to}'"))
    }
}
