//! Terminal output. A closed pipe is not an error, and control characters in foreign text are escaped.

use std::{
    fmt::Display,
    io::{self, ErrorKind, Write as _},
};

/// Writes a line to standard output. If the reader has closed the pipe, as `head` does, the error is ignored and the
/// command finishes normally.
pub(crate) fn line(text: impl Display) -> anyhow::Result<()> {
    written(writeln!(io::stdout(), "{text}"))
}

fn written(result: io::Result<()>) -> anyhow::Result<()> {
    match result {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => Err(error.into()),
        _ => Ok(()),
    }
}

/// Sanitizes control characters in text from objects and servers, except newlines and tabs.
pub(crate) fn plain(text: &str) -> String {
    let is_order = |c: char| c.is_control() && !matches!(c, '\n' | '\t');
    text.chars().map(|c| if is_order(c) { char::REPLACEMENT_CHARACTER } else { c }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_broken_pipe_is_ignored() {
        assert!(written(Err(ErrorKind::BrokenPipe.into())).is_ok());
        assert!(written(Err(ErrorKind::StorageFull.into())).is_err());
    }

    #[test]
    fn text_cannot_steer_the_terminal() {
        assert_eq!(plain("a\x1b]0;x\x07\u{9b}2J\r\n\tß"), "a\u{fffd}]0;x\u{fffd}\u{fffd}2J\u{fffd}\n\tß");
    }
}
