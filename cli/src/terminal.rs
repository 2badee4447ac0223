//! Terminal output. A closed pipe is not an error, and control characters in foreign text are escaped.

use std::{
    fmt::Display,
    io::{self, ErrorKind, Write as _},
};

/// Writes a line to standard output. Whoever read it may have gone, as `head` does: then nobody is told, and the command
/// ends as if it had been read.
pub(crate) fn line(text: impl Display) -> anyhow::Result<()> {
    written(writeln!(io::stdout(), "{text}"))
}

fn written(result: io::Result<()>) -> anyhow::Result<()> {
    match result {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => Err(error.into()),
        _ => Ok(()),
    }
}

/// Text of objects and servers without the characters that a terminal obeys; line ends and tabs stay.
pub(crate) fn plain(text: &str) -> String {
    let is_order = |c: char| c.is_control() && !matches!(c, '\n' | '\t');
    text.chars().map(|c| if is_order(c) { char::REPLACEMENT_CHARACTER } else { c }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_reader_who_has_gone_is_no_fault() {
        assert!(written(Err(ErrorKind::BrokenPipe.into())).is_ok());
        assert!(written(Err(ErrorKind::StorageFull.into())).is_err());
    }

    #[test]
    fn text_cannot_steer_the_terminal() {
        assert_eq!(plain("a\x1b]0;x\x07\u{9b}2J\r\n\tß"), "a\u{fffd}]0;x\u{fffd}\u{fffd}2J\u{fffd}\n\tß");
    }
}
