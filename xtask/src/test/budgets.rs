//! The CPU time that each suite is expected to take. A budget only causes a warning, and never decides what runs.
//!
//! `tests/suites.tsv` is committed. The times of this machine go to a file of the same format in the target directory,
//! until `cargo xtask test --record` copies them.

use std::{
    collections::BTreeMap,
    fs,
    io::ErrorKind,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, ensure};

use crate::paths;

const HEADER: &str = "# Written by `cargo xtask test --record`: suite, budget in CPU seconds\n";

/// The CPU time of each suite, by name.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Budgets(BTreeMap<String, Duration>);

pub(super) fn committed_file() -> PathBuf {
    paths::root().join("tests/suites.tsv")
}

pub(super) fn local_file() -> PathBuf {
    paths::target().join("cpu-seconds.tsv")
}

/// Makes this machine's times the budgets.
pub(super) fn record() -> anyhow::Result<()> {
    let local = Budgets::read(&local_file())?;
    ensure!(!local.0.is_empty(), "no suite has passed with the target directory {}", paths::target().display());

    Budgets::update(&committed_file(), local.0)?;
    println!("updated {}", committed_file().display());
    Ok(())
}

impl Budgets {
    pub(super) fn read(file: &Path) -> anyhow::Result<Self> {
        let text = match fs::read_to_string(file) {
            Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
            text => text.with_context(|| file.display().to_string())?,
        };

        let mut budgets = BTreeMap::new();
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            let invalid = || format!("{}: invalid line {line:?}", file.display());
            let (name, seconds) = line.split_once('\t').with_context(invalid)?;
            budgets.insert(name.to_owned(), Duration::from_secs(seconds.parse().with_context(invalid)?));
        }
        Ok(Self(budgets))
    }

    pub(super) fn get(&self, name: &str) -> Option<Duration> {
        self.0.get(name).copied()
    }

    /// Replaces the times of these suites, and keeps the others.
    pub(super) fn update(file: &Path, times: impl IntoIterator<Item = (String, Duration)>) -> anyhow::Result<()> {
        let mut budgets = Self::read(file)?;
        budgets.0.extend(times);

        let lines = budgets.0.iter().map(|(name, cpu)| format!("{name}\t{}\n", cpu.as_secs()));
        fs::write(file, HEADER.to_owned() + &String::from_iter(lines)).with_context(|| file.display().to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_update_keeps_the_other_suites() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("suites.tsv");
        let [short, long] = [7, 70].map(Duration::from_secs);

        Budgets::update(&file, ["a", "b"].map(|name| (name.to_owned(), short))).unwrap();
        Budgets::update(&file, [("b".to_owned(), long)]).unwrap();
        let budgets = Budgets::read(&file).unwrap();
        assert_eq!([budgets.get("a"), budgets.get("b"), budgets.get("c")], [Some(short), Some(long), None]);

        fs::write(&file, "<<<<<<< HEAD\n").unwrap();
        assert!(Budgets::read(&file).unwrap_err().to_string().contains("invalid line"));
    }

    #[test]
    fn the_committed_budgets_are_valid() {
        assert!(Budgets::read(&committed_file()).unwrap().get("build").is_some());
    }
}
