//! Reports the steps of an operation, to a terminal, a log or the caller of the agent's API.

use std::{
    pin::pin,
    sync::Arc,
    time::{Duration, Instant},
};

use trireme_inspect::text::sanitize;

/// How often a slow step is reported to an output that cannot show it.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// Where the lines go. They contain no control characters.
pub trait Output: Send + Sync {
    /// Writes a line of progress.
    fn line(&self, text: &str);

    /// Writes a warning.
    fn warning(&self, text: &str) {
        self.line(&format!("warning: {text}"));
    }

    /// Writes a result.
    fn result(&self, text: &str) -> anyhow::Result<()> {
        self.line(text);
        Ok(())
    }

    /// Shows the step that is running, or none if `name` is empty. Returns whether the user can see it.
    fn show(&self, _name: &str) -> bool {
        false
    }
}

/// The reporter of one operation.
#[derive(Clone)]
pub struct Progress(Arc<dyn Output>);

struct Warnings;

impl Output for Warnings {
    fn line(&self, _text: &str) {}

    fn warning(&self, text: &str) {
        trireme_machine::notices::warn(text);
    }
}

/// The output of a step of a larger operation, which has its own result.
struct Nested(Arc<dyn Output>);

impl Output for Nested {
    fn line(&self, text: &str) {
        self.0.line(text);
    }

    fn warning(&self, text: &str) {
        self.0.warning(text);
    }

    fn show(&self, name: &str) -> bool {
        self.0.show(name)
    }
}

impl Progress {
    /// Reports to `output`.
    pub fn new(output: Arc<dyn Output>) -> Self {
        Self(output)
    }

    /// Prints only warnings, on standard error.
    pub fn silent() -> Self {
        Self(Arc::new(Warnings))
    }

    /// Reports results as progress, so that scripts read only the result of the whole operation.
    pub(crate) fn nested(&self) -> Self {
        Self(Arc::new(Nested(self.0.clone())))
    }

    /// Reports a warning.
    pub fn warn(&self, text: impl std::fmt::Display) {
        self.0.warning(&sanitize(&text.to_string()));
    }

    /// Reports progress.
    pub fn line(&self, text: &str) {
        self.0.line(&sanitize(text));
    }

    /// Reports a result.
    pub fn result(&self, text: &str) -> anyhow::Result<()> {
        self.0.result(&sanitize(text))
    }

    /// Reports the result of a step and passes it on.
    pub(crate) fn step<T>(&self, name: &str, result: anyhow::Result<T>) -> anyhow::Result<T> {
        self.0.show("");
        self.line(&format!("  {:<8}{name}", if result.is_ok() { "ready" } else { "failed" }));
        result
    }

    /// Shows a step while it runs, then its result.
    pub async fn step_async<T>(&self, name: &str, work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
        let is_shown = self.0.show(&sanitize(name));
        let mut work = pin!(work);
        let started = Instant::now();
        loop {
            if let Ok(result) = tokio::time::timeout(REPORT_INTERVAL, &mut work).await {
                return self.step(name, result);
            }
            if !is_shown {
                self.line(&format!("  waiting {name} ({} s)", started.elapsed().as_secs()));
            }
        }
    }
}
