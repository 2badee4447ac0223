//! A pass list (`*.ledger`): the sorted names of the cases that must pass. It only grows.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
};

use anyhow::{Context as _, ensure};

/// Whether each case that was run passed.
pub(crate) type Results = BTreeMap<String, bool>;

/// Whether a run was meant to cover the whole list.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Coverage {
    /// A listed case without a result is an error.
    Complete,
    /// A listed case without a result is reported as not run.
    Partial,
}

/// The names on the list at `path`.
pub(crate) fn read(path: &Path) -> anyhow::Result<BTreeSet<String>> {
    let text = fs::read_to_string(path).with_context(|| path.display().to_string())?;
    Ok(text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).map(str::to_owned).collect())
}

/// Compares results with the list at `path`. With `update`, adds the cases that pass for the first time.
///
/// # Errors
/// A listed case failed, or is missing from a complete run.
pub(crate) fn check(path: &Path, results: &Results, coverage: Coverage, update: bool) -> anyhow::Result<()> {
    let listed = read(path)?;
    let mut listed: BTreeSet<&str> = listed.iter().map(String::as_str).collect();
    let Comparison { passed, failed, not_run, new } = Comparison::new(&listed, results);
    let name = path.file_name().unwrap_or_default().display();
    println!(
        "{name}: {} listed: {} passed, {} failed, {} not run; {} more passed",
        listed.len(),
        passed.len(),
        failed.len(),
        not_run.len(),
        new.len()
    );
    if update && !new.is_empty() {
        listed.extend(new);
        let text: String = listed.iter().flat_map(|id| [*id, "\n"]).collect();
        fs::write(path, text).with_context(|| path.display().to_string())?;
    }
    let preview = |ids: &[&str]| ids[..ids.len().min(20)].join(", ");
    ensure!(failed.is_empty(), "{name}: {} failed: {}", failed.len(), preview(&failed));
    let covered = coverage == Coverage::Partial || not_run.is_empty();
    ensure!(covered, "{name}: no result for {}: {}", not_run.len(), preview(&not_run));
    Ok(())
}

struct Comparison<'a> {
    passed: Vec<&'a str>,
    failed: Vec<&'a str>,
    not_run: Vec<&'a str>,
    new: Vec<&'a str>,
}

impl<'a> Comparison<'a> {
    fn new(listed: &BTreeSet<&'a str>, results: &'a Results) -> Self {
        let with_result =
            |result: Option<bool>| listed.iter().copied().filter(|id| results.get(*id).copied() == result).collect();
        let new = results.iter().filter(|(id, passed)| **passed && !listed.contains(id.as_str()));
        let new = new.map(|(id, _)| id.as_str()).collect();
        Self { passed: with_result(Some(true)), failed: with_result(Some(false)), not_run: with_result(None), new }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn results(cases: &[(&str, bool)]) -> Results {
        cases.iter().map(|(id, passed)| ((*id).to_owned(), *passed)).collect()
    }

    fn list(text: &str) -> tempfile::NamedTempFile {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, text).unwrap();
        file
    }

    #[test]
    fn a_case_that_was_not_run_has_not_passed() {
        let results = results(&[("a", true)]);
        let comparison = Comparison::new(&["a", "b"].into(), &results);
        assert_eq!((comparison.passed, comparison.not_run), (vec!["a"], vec!["b"]));
        let file = list("a\nb\n");
        assert!(check(file.path(), &results, Coverage::Partial, false).is_ok());
        assert!(check(file.path(), &results, Coverage::Complete, false).is_err());
    }

    #[test]
    fn an_update_adds_passes_and_removes_nothing() {
        let file = list("b\nc\n");
        let results = results(&[("a", true), ("b", false), ("d", false)]);
        let error = check(file.path(), &results, Coverage::Partial, true).unwrap_err();
        assert!(error.to_string().ends_with("1 failed: b"), "{error}");
        assert_eq!(fs::read_to_string(&file).unwrap(), "a\nb\nc\n");
    }
}
