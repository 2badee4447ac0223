//! The reader's shell.

use std::{
    fs,
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

use anyhow::{Context as _, ensure};
use nix::{
    sys::signal::{Signal, killpg},
    unistd::Pid,
};
use regex::Regex;
use tempfile::NamedTempFile;
use trireme_testkit::{Output, kubectl, poll};

use super::{Block, Step, output};

const TIMEOUT: Duration = Duration::from_secs(120);

/// Runs each script in a new bash, which gets the functions and variables that the previous one has left.
pub(crate) struct Shell {
    bash: Box<dyn Fn() -> Command>,
    /// The file with those functions and variables.
    session: PathBuf,
    /// The parts of an output that differ between runs.
    variable: Regex,
}

impl Shell {
    /// `bash` prepares the command, with its user, working directory and environment. That user must be able to write to
    /// `directory`.
    pub(crate) fn new(directory: &Path, bash: impl Fn() -> Command + 'static) -> anyhow::Result<Self> {
        Ok(Self { bash: Box::new(bash), session: directory.join(".session"), variable: Regex::new(output::VARIABLE)? })
    }

    /// Also ignores the matches of this pattern in outputs. White space in the pattern has no meaning.
    pub(crate) fn ignore(&mut self, pattern: &str) -> anyhow::Result<()> {
        self.variable = Regex::new(&format!("{}|{pattern}", self.variable))?;
        Ok(())
    }

    /// Runs the commands of a block one after another, with no pause and no second attempt. Returns their output.
    pub(crate) fn paste(&self, block: &Block) -> anyhow::Result<String> {
        block.steps.iter().map(|step| self.enter(step)).collect()
    }

    /// Runs a command once. It must succeed, and print the lines that the page shows.
    pub(crate) fn enter(&self, step: &Step) -> anyhow::Result<String> {
        let output = self.run(&step.command)?;
        self.compare(&step.output.join("\n"), &output).with_context(|| step.command.clone())?;

        Ok(output)
    }

    /// Repeats a command until it prints the lines that the page shows, because the cluster may not have reacted yet.
    pub(crate) fn repeat(&self, step: &Step) -> anyhow::Result<String> {
        ensure!(!step.output.is_empty(), "the page shows no output to wait for: {}", step.command);
        poll::until("the page's output", TIMEOUT, || self.enter(step))
    }

    /// Runs a command on a terminal, and types an answer to its question.
    pub(crate) fn answer(&self, step: &Step, answer: &str) -> anyhow::Result<String> {
        let quoted = step.command.replace('\'', r"'\''");
        self.run(&format!("echo {answer} | script --quiet --return --command '{quoted}' /dev/null"))
    }

    /// Starts a command that runs until it is interrupted.
    pub(crate) fn start(&self, command: &str) -> anyhow::Result<Running> {
        let log = NamedTempFile::new()?;

        // Ctrl-C signals a whole process group.
        let mut bash = self.command(command);
        bash.process_group(0).stdin(Stdio::piped()).stdout(log.reopen()?);

        Ok(Running { command: command.to_owned(), process: bash.spawn()?, log })
    }

    /// Runs a script in which every command must succeed, and returns its output.
    pub(crate) fn run(&self, script: &str) -> anyhow::Result<String> {
        self.execute("-e -o pipefail", script)?.ok().with_context(|| script.to_owned())
    }

    /// Repeats a script until it succeeds.
    pub(crate) fn wait_for(&self, script: &str) -> anyhow::Result<String> {
        poll::until("success", TIMEOUT, || self.run(script))
    }

    /// Runs a script with these options of `set`. Its standard error is a part of its standard output.
    pub(crate) fn execute(&self, options: &str, script: &str) -> anyhow::Result<Output> {
        // `set -e` ignores a failure before `&&`, so the script's own exit code must be returned.
        let script = format!("set -a {options}\n{script}\nset -- $?\n(declare -f; export -p) >\"$0\"\nexit \"$1\"");
        kubectl::run(self.command(&script), "")
    }

    /// See [`output::compare`].
    pub(crate) fn compare(&self, expected: &str, actual: &str) -> anyhow::Result<()> {
        output::compare(expected, actual, &self.variable)
    }

    fn command(&self, script: &str) -> Command {
        let mut bash = (self.bash)();
        bash.args(["-c", &format!("exec 2>&1; [ ! -e \"$0\" ] || . \"$0\"\n{script}")]).arg(&self.session);
        bash
    }
}

/// A command that runs until it is interrupted, at the latest on drop.
pub(crate) struct Running {
    command: String,
    process: Child,
    log: NamedTempFile,
}

impl Running {
    /// Waits until `find` returns something for the output so far.
    pub(crate) fn wait_for<T>(&mut self, find: impl Fn(&str) -> Option<T>) -> anyhow::Result<T> {
        let found = poll::until(&self.command, TIMEOUT, || {
            let has_exited = self.process.try_wait()?.is_some();
            let output = fs::read_to_string(&self.log)?;

            let found = find(&output);
            ensure!(found.is_some() || has_exited, "{output}");
            Ok(found)
        })?;

        let output = fs::read_to_string(&self.log)?;
        found.with_context(|| format!("`{}` has exited:\n{output}", self.command))
    }

    /// Presses Ctrl-C, and waits until the command has exited.
    pub(crate) fn interrupt(mut self) -> anyhow::Result<()> {
        self.stop(Signal::SIGINT)
    }

    fn stop(&mut self, signal: Signal) -> anyhow::Result<()> {
        if self.process.try_wait()?.is_some() {
            return Ok(());
        }

        killpg(Pid::from_raw(self.process.id().try_into()?), signal)?;
        poll::until(&self.command, TIMEOUT, || self.process.try_wait()?.context("it is still running")).map(drop)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if self.stop(Signal::SIGINT).is_err() {
            // `drop` cannot return an error.
            let _ = self.stop(Signal::SIGKILL);
        }
    }
}
