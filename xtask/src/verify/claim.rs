//! Lets concurrent runs of `verify` divide the tests of a step among their clusters.

use std::fs::File;

use super::{progress::Progress, storage::Storage};
use crate::conformance::Test;

/// Tests that no other run attempts until this is dropped, or its process ends.
pub(super) struct Claim<'a> {
    pub(super) tests: Vec<&'a Test>,
    _locks: Vec<File>,
}

impl<'a> Claim<'a> {
    /// Takes those of the `wanted` tests that no other run holds, or has attempted since `progress` was loaded.
    pub(super) fn take(wanted: &[&Test], progress: &'a Progress, storage: &Storage) -> anyhow::Result<Self> {
        let mut locked = Vec::new();
        for (index, test) in progress.tests.iter().enumerate() {
            if wanted.iter().any(|wanted| wanted.name == test.name) {
                locked.extend(storage.try_lock_test(progress.step, index)?.map(|lock| (test, lock)));
            }
        }
        // A run saves its results before it unlocks their tests, so they are read after locking.
        let results = storage.load(progress.step)?;
        locked.retain(|(test, _)| !results.iter().skip(progress.results.len()).any(|(name, _)| *name == test.name));
        let (tests, locks) = locked.into_iter().unzip();
        Ok(Self { tests, _locks: locks })
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;
    use crate::{conformance::Outcome, verify::step::Step};

    #[test]
    fn a_test_goes_to_one_run_and_returns_if_that_run_has_no_result() {
        let directory = tempfile::tempdir().unwrap();
        let binary = tempfile::NamedTempFile::new().unwrap();
        let storage = Storage::import(directory.path(), binary.path()).unwrap();
        let progress = Progress::of(Step::Dra, &[("a", true, &[]), ("b", true, &[Outcome::Failed]), ("c", true, &[])]);
        storage.save(Step::Dra, &progress.results).unwrap();
        let all = progress.remaining();
        let names = |claim: &Claim| String::from_iter(claim.tests.iter().map(|test| test.name.as_str()));

        let first = Claim::take(&all[..2], &progress, &storage).unwrap();
        let second = Claim::take(&all, &progress, &storage).unwrap();
        assert_eq!([names(&first), names(&second)], ["ab", "c"]);

        storage.save(Step::Dra, &[("a".to_owned(), Outcome::Failed)]).unwrap();
        drop(first);
        assert_eq!(names(&Claim::take(&all, &progress, &storage).unwrap()), "b");
    }
}
