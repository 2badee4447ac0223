//! The progress of an operation on a terminal: steps on standard error, and results on standard output.

use std::{
    io::{self, Write as _},
    sync::Arc,
    time::Duration,
};

use indicatif::{ProgressBar, ProgressStyle};
use trireme_lifecycle::{Output, Progress};

use super::terminal;

/// The progress display.
#[derive(Clone)]
pub(crate) struct Screen {
    bar: ProgressBar,
}

impl Screen {
    /// Shows the running step.
    pub(crate) fn spinner() -> Self {
        let bar = ProgressBar::new_spinner();
        if let Ok(style) = ProgressStyle::with_template("{spinner} {msg} ({elapsed})") {
            bar.set_style(style);
        }
        bar.enable_steady_tick(Duration::from_millis(100));
        Self { bar }
    }

    /// Prints only whole lines.
    pub(crate) fn plain() -> Self {
        Self { bar: ProgressBar::hidden() }
    }

    pub(crate) fn progress(&self) -> Progress {
        Progress::new(Arc::new(self.clone()))
    }

    pub(crate) fn clear(&self) {
        self.bar.finish_and_clear();
    }
}

impl Output for Screen {
    fn line(&self, text: &str) {
        // A closed standard error must not interrupt the operation.
        let _ignored = self.bar.suspend(|| writeln!(io::stderr(), "{text}"));
    }

    fn result(&self, text: &str) -> anyhow::Result<()> {
        self.bar.suspend(|| terminal::line(text))
    }

    fn show(&self, name: &str) -> bool {
        self.bar.set_message(name.to_owned());
        !self.bar.is_hidden()
    }
}
