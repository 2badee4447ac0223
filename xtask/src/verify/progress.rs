//! What a step's saved results mean: what is left to run, and whether the step passes.

use std::collections::BTreeSet;

use super::{step::Step, storage::Storage};
use crate::conformance::{Outcome, Test};

/// A step's tests and their results on one binary.
pub(super) struct Progress {
    pub(super) step: Step,
    pub(super) tests: Vec<Test>,
    pub(super) pass_list: BTreeSet<String>,
    /// Every attempt, oldest first.
    pub(super) results: Vec<(String, Outcome)>,
}

/// The number of tests by their latest outcome.
#[derive(Clone, Copy, Default)]
pub(super) struct Counts {
    pub(super) passed: usize,
    /// How many of the passed tests needed more than one attempt.
    pub(super) repeated: usize,
    pub(super) failed: usize,
    pub(super) skipped: usize,
    pub(super) not_run: usize,
}

impl Progress {
    pub(super) fn load(step: Step, storage: &Storage) -> anyhow::Result<Self> {
        let (tests, pass_list) = step.tests()?;
        Ok(Self { step, tests, pass_list, results: storage.load(step)? })
    }

    /// A test's outcomes, oldest first.
    pub(super) fn attempts(&self, test: &Test) -> Vec<Outcome> {
        self.results.iter().filter(|(name, _)| *name == test.name).map(|(_, outcome)| *outcome).collect()
    }

    /// The tests that failed or did not run, and those that skipped themselves although they must pass.
    pub(super) fn remaining(&self) -> Vec<&Test> {
        let remains = |test: &&Test| match self.attempts(test).last() {
            Some(Outcome::Passed) => false,
            Some(Outcome::Skipped) => self.pass_list.contains(&test.name),
            Some(Outcome::Failed) | None => true,
        };
        self.tests.iter().filter(remains).collect()
    }

    pub(super) fn count(&self, include: impl Fn(&Test) -> bool) -> Counts {
        let mut counts = Counts::default();
        for test in self.tests.iter().filter(|test| include(test)) {
            match self.attempts(test).split_last() {
                Some((Outcome::Passed, earlier)) => {
                    counts.passed += 1;
                    counts.repeated += usize::from(!earlier.is_empty());
                }
                Some((Outcome::Failed, _)) => counts.failed += 1,
                Some((Outcome::Skipped, _)) => counts.skipped += 1,
                None => counts.not_run += 1,
            }
        }
        counts
    }

    /// Why the step does not pass: a test did not run, or one on the pass list did not pass.
    pub(super) fn problem(&self) -> Option<String> {
        let listed = self.count(|test| self.pass_list.contains(&test.name));
        let counts = [
            (listed.failed, "failed"),
            (listed.skipped, "skipped but on the pass list"),
            (self.count(|_| true).not_run, "not run"),
        ];
        let parts: Vec<_> = counts.iter().filter(|(n, _)| *n > 0).map(|(n, what)| format!("{n} {what}")).collect();
        (!parts.is_empty()).then(|| format!("{}: {}", self.step, parts.join(", ")))
    }

    /// A step from `(name, is on the pass list, attempts)`.
    #[cfg(test)]
    pub(super) fn of(step: Step, tests: &[(&str, bool, &[Outcome])]) -> Self {
        let results = tests.iter().flat_map(|(name, _, attempts)| attempts.iter().map(|a| ((*name).to_owned(), *a)));
        Self {
            step,
            tests: tests.iter().map(|(name, ..)| Test::named(name)).collect(),
            pass_list: tests.iter().filter(|(_, listed, _)| *listed).map(|(name, ..)| (*name).to_owned()).collect(),
            results: results.collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::conformance::Outcome::{Failed, Passed, Skipped};

    #[test]
    fn only_failed_and_missing_tests_run_again() {
        let progress = Progress::of(
            Step::Extended,
            &[
                ("passed", true, &[Passed]),
                ("repeated", true, &[Failed, Passed]),
                ("failed", false, &[Failed]),
                ("skipped", false, &[Skipped]),
                ("listed but skipped", true, &[Skipped]),
                ("new", true, &[]),
            ],
        );
        let names: Vec<_> = progress.remaining().iter().map(|test| test.name.as_str()).collect();
        assert_eq!(names, ["failed", "listed but skipped", "new"]);
    }

    #[test]
    fn a_step_passes_if_everything_ran_and_the_pass_list_holds() {
        let problem = |listed, attempts| Progress::of(Step::Extended, &[("a", listed, attempts)]).problem();
        assert_eq!(problem(true, &[Failed, Passed]), None);
        assert_eq!(problem(false, &[Failed]), None);
        assert_eq!(problem(false, &[Skipped]), None);
        assert_eq!(problem(true, &[Failed]).unwrap(), "extended: 1 failed");
        assert_eq!(problem(true, &[Skipped]).unwrap(), "extended: 1 skipped but on the pass list");
        assert_eq!(problem(false, &[]).unwrap(), "extended: 1 not run");
    }
}
