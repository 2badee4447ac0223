//! Terminal output. A closed pipe is not an error, and control characters in untrusted text are replaced.

use std::{
    fmt::Display,
    io::{self, ErrorKind, Write as _},
};

pub(crate) use trireme_inspect::text::sanitize;

/// Prints a command's error.
pub(crate) fn exit_code(result: anyhow::Result<()>) -> std::process::ExitCode {
    let Err(error) = result else { return std::process::ExitCode::SUCCESS };
    eprintln!("trireme: {}", sanitize(&format!("{error:#}")));
    std::process::ExitCode::FAILURE
}

/// Like [`exit_code`], for a command that chooses its own.
pub(crate) fn own_exit_code(result: anyhow::Result<std::process::ExitCode>) -> std::process::ExitCode {
    result.unwrap_or_else(|error| exit_code(Err(error)))
}

/// Writes a line to standard output. If the reader has closed the pipe, as `head` does, the error is ignored and the
/// command finishes normally.
pub(crate) fn line(text: impl Display) -> anyhow::Result<()> {
    ignore_broken_pipe(writeln!(io::stdout(), "{text}"))
}

/// Formats a duration as in `2m5s`.
pub(crate) fn whole_seconds(time: std::time::Duration) -> String {
    trireme_machinery::duration::format(i64::try_from(time.as_secs()).unwrap_or(i64::MAX).saturating_mul(1_000_000_000))
}

fn ignore_broken_pipe(result: io::Result<()>) -> anyhow::Result<()> {
    match result {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => Err(error.into()),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_broken_pipe_is_ignored() {
        assert!(ignore_broken_pipe(Err(ErrorKind::BrokenPipe.into())).is_ok());
        assert!(ignore_broken_pipe(Err(ErrorKind::StorageFull.into())).is_err());
    }
}
