//! Reads a YAML or JSON file that a person wrote.
//!
//! An error names the line and the field. It never passes on the parser's text, which is written for programmers, nor a
//! value, which may be a secret.

mod fields;
#[cfg(test)]
mod tests;
mod unknown;

use anyhow::{anyhow, bail};
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_saphyr::{
    DuplicateKeyPolicy, Error, ExternalMessageSource, NonFiniteFloatPolicy, Spanned, granit_parser::ErrorKind,
};

const TAB: &str = "YAML does not allow a tab here; use spaces";

/// A text with valid syntax, in which at most one document is not empty.
pub(crate) struct Document<'a> {
    text: &'a str,
    first_line: u64,
}

impl<'a> Document<'a> {
    pub(crate) fn parse(text: &'a str) -> anyhow::Result<Self> {
        let documents = read_all::<Spanned<IgnoredAny>>(text).map_err(|error| syntax_error(text, &error))?;
        let mut lines = documents.iter().map(|document| document.referenced.line());
        let first_line = lines.next().unwrap_or(1);
        if let Some(line) = lines.next() {
            bail!("line {line}: a second document is not allowed; remove the `---` before this line");
        }
        Ok(Self { text, first_line })
    }

    /// Reads the fields that `T` has, and skips the others. `None` if one of them is invalid.
    pub(crate) fn peek<T: DeserializeOwned + Default>(&self) -> Option<T> {
        Some(read_all(self.text).ok()?.pop().unwrap_or_default())
    }

    /// Reads all fields. A section or a list without a value is empty.
    pub(crate) fn read<T: DeserializeOwned + Default>(&self) -> anyhow::Result<T> {
        match read_all::<fields::Root<T>>(self.text) {
            Ok(mut documents) => Ok(documents.pop().map(|fields::Root(value)| value).unwrap_or_default()),
            Err(error) => {
                let line = error.location().map_or(self.first_line, |location| location.line());
                match cause(&error) {
                    Error::Message { msg, .. } => bail!("line {line}: {msg}"),
                    _ => Err(syntax_error(self.text, &error)),
                }
            }
        }
    }
}

/// The documents that are not empty.
fn read_all<T: DeserializeOwned>(text: &str) -> Result<Vec<T>, Error> {
    // `fields` reports repeated keys, with their paths. A string such as 1e999 must not fail as a number.
    let options = serde_saphyr::options! {
        duplicate_keys: DuplicateKeyPolicy::PassThrough,
        non_finite_float_policy: NonFiniteFloatPolicy::PassThrough,
        // Templates quote every value, as in `nodes: "2"`.
        coerce_quoted_scalars: true,
    };
    serde_saphyr::from_str_multiple_with_options(text, options)
}

fn cause(error: &Error) -> &Error {
    match error {
        Error::WithSnippet { error, .. } | Error::AliasError { error, .. } => cause(error),
        error => error,
    }
}

fn syntax_error(text: &str, error: &Error) -> anyhow::Error {
    let problem = match cause(error) {
        Error::ExternalMessage { source, .. } => match source.as_ref() {
            ExternalMessageSource::Parser(error) => syntax_problem(error.kind()),
            _ => None,
        },
        Error::UnknownAnchor { .. } => Some("a value that starts with `*` needs quotes, unless it names an anchor"),
        Error::Budget { .. } => Some("the file is too large or too deeply nested"),
        _ => None,
    };
    let problem = problem.unwrap_or("invalid YAML; check the indentation, and quote a value with special characters");
    let Some(location) = error.location() else { return anyhow!(problem) };
    let reported = (location.line(), location.column());
    // For a tab that follows a value without quotes, the parser reports the start of that value.
    let (line, column) = next_tab(text, reported.0).filter(|_| problem == TAB).unwrap_or(reported);
    anyhow!("line {line}, column {column}: {problem}")
}

/// The line and the column of the first tab from this line on.
fn next_tab(text: &str, first_line: u64) -> Option<(u64, u64)> {
    let mut lines = (1..).zip(text.lines()).skip_while(|(number, _)| *number < first_line);
    lines.find_map(|(number, line)| Some((number, (1..).zip(line.chars()).find(|(_, c)| *c == '\t')?.0)))
}

fn syntax_problem(kind: &ErrorKind) -> Option<&'static str> {
    Some(match kind {
        ErrorKind::TabNotAllowed
        | ErrorKind::TabInBlockIndentation
        | ErrorKind::TabInIndentation
        | ErrorKind::TabInPlainScalar
        | ErrorKind::TabAtBlockScalarStart => TAB,
        ErrorKind::UnclosedQuotedScalar | ErrorKind::DocumentIndicatorInQuotedScalar => "a quote is not closed",
        ErrorKind::UnclosedFlowCollection { .. }
        | ErrorKind::MismatchedFlowCollectionEnd { .. }
        | ErrorKind::MisplacedFlowCollectionEnd
        | ErrorKind::UnexpectedEofFlowSequence
        | ErrorKind::UnexpectedEofFlowMapping
        | ErrorKind::UnexpectedEofImplicitFlowMapping => "the brackets do not match",
        ErrorKind::ExpectedFlowMappingSeparator | ErrorKind::ExpectedFlowSequenceSeparator => {
            "a comma or a closing bracket is missing"
        }
        ErrorKind::SimpleKeyExpected => "expected `NAME: VALUE`, with a space after the colon",
        ErrorKind::UnknownQuotedScalarEscape => "a backslash in double quotes starts an escape; use single quotes",
        _ => return None,
    })
}
