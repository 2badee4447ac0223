//! Source positions, and error messages that point at them.

use std::fmt::{self, Write};

/// The maximum number of issues reported per expression.
const MAX_ISSUES: usize = 100;
/// The longest line that is shown, in bytes.
const MAX_SNIPPET_BYTES: usize = 16384;

/// One error in an expression.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Issue {
    /// The offset in characters; `None` for an issue with the whole expression.
    pub at: Option<u32>,
    /// The message.
    pub message: String,
}

/// An expression's errors, in order of position.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Issues {
    source: String,
    issues: Vec<Issue>,
}

impl Issues {
    /// An empty list for this source text.
    #[must_use]
    pub fn new(source: &str) -> Self {
        Self { source: source.to_owned(), issues: Vec::new() }
    }

    /// Whether there are no issues.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.issues.is_empty()
    }

    /// Adds an issue.
    pub fn add(&mut self, at: u32, message: impl Into<String>) {
        self.issues.push(Issue { at: Some(at), message: message.into() });
    }

    /// Adds an issue without a position.
    pub fn add_general(&mut self, message: impl Into<String>) {
        self.issues.push(Issue { at: None, message: message.into() });
    }
}

impl fmt::Display for Issues {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut issues: Vec<&Issue> = self.issues.iter().take(MAX_ISSUES).collect();
        issues.sort_by_key(|issue| issue.at.map_or(0, |at| at + 1));
        for (i, issue) in issues.iter().enumerate() {
            if i > 0 {
                f.write_char('\n')?;
            }
            write_issue(f, &self.source, issue)?;
        }
        match self.issues.len().saturating_sub(MAX_ISSUES) {
            0 => Ok(()),
            more => write!(f, "\n{more} more errors were truncated"),
        }
    }
}

/// Formats one issue with its source line and a marker under the position.
fn write_issue(f: &mut fmt::Formatter<'_>, source: &str, issue: &Issue) -> fmt::Result {
    let Some(at) = issue.at else {
        return write!(f, "ERROR: <input>:-1:0: {}", issue.message);
    };
    let (mut line_number, mut column, mut rest) = (1, at as usize, source);
    while let Some((line, after)) = rest.split_once('\n') {
        let length = line.chars().count();
        if column <= length {
            break;
        }
        (line_number, column, rest) = (line_number + 1, column - length - 1, after);
    }
    if source.is_empty() {
        return write!(f, "ERROR: <input>:1:0: {}", issue.message);
    }
    write!(f, "ERROR: <input>:{line_number}:{}: {}", column + 1, issue.message)?;
    let line = rest.split('\n').next().unwrap_or_default();
    if line.len() > MAX_SNIPPET_BYTES {
        return Ok(());
    }
    let line = line.replace('\t', " ");
    write!(f, "\n | {line}\n | ")?;
    let mut characters = line.chars();
    for character in characters.by_ref().take(column) {
        f.write_char(if character.len_utf8() > 1 { '\u{ff0e}' } else { '.' })?;
    }
    f.write_char(if characters.next().is_some_and(|c| c.len_utf8() > 1) { '\u{ff3e}' } else { '^' })
}
