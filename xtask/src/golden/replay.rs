//! Runs the Python package `tests/golden/replay`.

use std::{fs, process::Command};

use anyhow::{Context as _, ensure};

use super::{Options, directory};
use crate::{pass_list::Results, run::python};

/// A command that replays one kind of recording. The caller adds the files and the server.
pub(super) fn command(kind: &str, options: &Options) -> Command {
    let mut replay = python("replay");
    replay.env("PYTHONPATH", directory()).arg(kind).arg(format!("--fail={}", options.fail));
    replay.args(options.filter.iter().map(|filter| format!("--filter={filter}")));
    replay
}

/// Like [`command`], with `--report` and the files of the selected groups.
pub(super) fn command_for_groups(kind: &str, options: &Options) -> anyhow::Result<Command> {
    let directory = directory().join(kind);
    let entries = fs::read_dir(&directory).with_context(|| directory.display().to_string())?;
    let names = entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    let mut names = names.collect::<anyhow::Result<Vec<_>>>()?;
    for group in &options.groups {
        ensure!(names.iter().any(|name| name.starts_with(group)), "no group {group:?} in {}", directory.display());
    }
    names.retain(|name| options.groups.is_empty() || options.groups.iter().any(|group| name.starts_with(group)));
    names.sort();
    let mut replay = command(kind, options);
    replay.args(names.iter().map(|name| directory.join(name)));
    if let Some(report) = &options.report {
        replay.arg("--report").arg(report);
    }
    Ok(replay)
}

/// Runs the command once and returns the result of each case.
pub(super) fn run_cases(replay: &mut Command) -> anyhow::Result<Results> {
    let file = tempfile::NamedTempFile::new()?;
    // It exits with 1 if any case fails; the pass list decides whether that matters.
    let status = replay.arg("--results").arg(file.path()).status().context("failed to start the replay script")?;
    let results = fs::read(&file)?;
    ensure!(!results.is_empty(), "the replay script wrote no results ({status})");
    Ok(serde_json::from_slice(&results)?)
}
