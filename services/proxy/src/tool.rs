//! Runs an external command, writing its input while reading its output, under one timeout.

use std::fs::File;
use std::io::{Error, ErrorKind, Read as _, Seek as _};
use std::process::{Output, Stdio};
use std::time::Duration;

use nix::sys::memfd::{MFdFlags, memfd_create};
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

/// The timeout of a command. The largest tables load in a few seconds.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// Runs a command to completion. It is killed if it takes longer than `timeout`.
///
/// # Errors
/// The command cannot be run, or timed out ([`ErrorKind::TimedOut`]). Its exit status is in the output.
pub(crate) async fn run(binary: &str, args: &[&str], input: &str, timeout: Duration) -> Result<Output, Error> {
    // nft writes each word of a table on its own, and on a pipe each would wake this thread.
    let mut stdout = File::from(memfd_create(c"stdout", MFdFlags::MFD_CLOEXEC)?);
    let mut child = Command::new(binary)
        .args(args)
        .stdin(Stdio::piped())
        .stdout(stdout.try_clone()?)
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let stdin = child.stdin.take();
    let write = async move {
        if let Some(mut stdin) = stdin {
            // A command that fails early closes the pipe, and its output has the reason.
            let _ = stdin.write_all(input.as_bytes()).await;
        }
    };
    let exchange = async { tokio::join!(write, child.wait_with_output()).1 };
    let mut output = tokio::time::timeout(timeout, exchange)
        .await
        .map_err(|_| Error::new(ErrorKind::TimedOut, format!("{binary}: timed out after {timeout:?}")))??;
    stdout.rewind()?;
    stdout.read_to_end(&mut output.stdout)?;
    Ok(output)
}

/// Why a command has failed: the start of its error output on one line, or else its exit code or signal. nft repeats the
/// offending rule, which can be very long.
pub(crate) fn describe_failure(output: &Output) -> String {
    let text = String::from_utf8_lossy(&output.stderr);
    let lines: Vec<String> = text.lines().take(4).map(|line| line.trim().chars().take(300).collect()).collect();
    if lines.is_empty() { output.status.to_string() } else { lines.join(" | ") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_without_a_message_names_its_signal() {
        let fail = |script| describe_failure(&std::process::Command::new("sh").args(["-c", script]).output().unwrap());
        assert_eq!(fail("kill -KILL $$"), "signal: 9 (SIGKILL)");
        assert_eq!(fail("echo first >&2; echo second >&2; exit 1"), "first | second");
    }

    #[tokio::test]
    async fn input_and_output_larger_than_a_pipe_do_not_deadlock() {
        let input = "x".repeat(1 << 20);
        let output = run("cat", &[], &input, TIMEOUT).await.unwrap();
        assert_eq!(output.stdout.len(), input.len());
    }

    #[tokio::test]
    async fn a_hanging_command_times_out() {
        let input = "x".repeat(1 << 20);
        let error = run("sleep", &["1000"], &input, Duration::from_millis(100)).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::TimedOut);
        assert!(error.to_string().contains("sleep: timed out"), "{error}");
    }
}
