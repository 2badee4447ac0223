//! Collects errors, so that the remaining steps still run.

use anyhow::anyhow;

/// The errors collected so far.
#[derive(Debug, Default)]
pub(crate) struct Faults(Vec<anyhow::Error>);

impl Faults {
    /// Records an error to report at the end.
    pub(crate) fn note<T>(&mut self, result: anyhow::Result<T>) -> Option<T> {
        result.map_err(|error| self.0.push(error)).ok()
    }

    /// Combines all errors into one.
    pub(crate) fn result(self) -> anyhow::Result<()> {
        let all: Vec<String> = self.0.iter().map(|error| format!("{error:#}")).collect();
        if all.is_empty() { Ok(()) } else { Err(anyhow!("{}", all.join("; "))) }
    }
}
