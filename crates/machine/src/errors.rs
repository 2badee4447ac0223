//! Collects errors, so that the remaining steps still run.

use anyhow::anyhow;

/// The errors collected so far.
#[derive(Debug, Default)]
pub struct Errors(Vec<anyhow::Error>);

impl Errors {
    /// Records an error to report at the end.
    pub fn record<T>(&mut self, result: anyhow::Result<T>) -> Option<T> {
        result.map_err(|error| self.0.push(error)).ok()
    }

    /// Combines all errors into one.
    pub fn into_result(self) -> anyhow::Result<()> {
        let messages: Vec<String> = self.0.iter().map(|error| format!("{error:#}")).collect();
        if messages.is_empty() { Ok(()) } else { Err(anyhow!("{}", messages.join("; "))) }
    }
}
