//! Decides which suites run. Performs no I/O.

use clap::ValueEnum as _;

use super::suite::Suite;

/// Which suites to run.
#[derive(clap::Args, Default)]
pub(crate) struct Options {
    /// Run the suites that need only Rust and Python: unit, golden and situations. No system package is installed.
    #[arg(long, conflicts_with_all = ["only", "quick"])]
    pub(super) core: bool,
    /// Add the linters, the main end-to-end and Compose tests, and each expensive suite whose inputs have changed.
    #[arg(long, requires = "core")]
    pub(super) ci: bool,
    /// Run only the suites that need no root, Go or Docker: lint, python, unit and golden.
    #[arg(long, conflicts_with = "only")]
    quick: bool,
    /// Run only these suites (comma-separated).
    #[arg(long, value_name = "SUITES", value_delimiter = ',')]
    only: Vec<Suite>,
    /// Exclude these suites (comma-separated).
    #[arg(long, value_name = "SUITES", value_delimiter = ',', hide_possible_values = true)]
    exclude: Vec<Suite>,
    /// Leave out each expensive suite that has already passed with its current inputs.
    #[arg(long)]
    changed: bool,
    /// Fail if a selected suite is skipped because a prerequisite is missing.
    #[arg(long)]
    pub(super) no_skips: bool,
    /// Run one suite at a time.
    #[arg(long)]
    pub(super) serial: bool,
    /// Run nothing, but write the CPU times and inputs of this machine's passes to tests/suites.tsv.
    #[arg(long, exclusive = true)]
    pub(super) record: bool,
}

/// A suite that runs as a part of another is in none of these lists.
#[derive(Debug, Default)]
pub(super) struct Selection {
    pub(super) run: Vec<Suite>,
    pub(super) unchanged: Vec<Suite>,
    pub(super) unselected: Vec<Suite>,
}

impl Options {
    pub(super) fn only(suites: &[Suite]) -> Self {
        Self { only: suites.to_vec(), ..Self::default() }
    }

    pub(super) fn skips_unchanged(&self) -> bool {
        self.ci || self.changed
    }

    fn includes(&self, suite: Suite) -> bool {
        let is_listed = match self {
            Self { ci: true, .. } => suite != Suite::Slow,
            Self { core: true, .. } => Suite::CORE.contains(&suite),
            Self { quick: true, .. } => Suite::QUICK.contains(&suite),
            Self { only, .. } if only.is_empty() => suite != Suite::Slow && suite.whole().is_none(),
            Self { only, .. } => only.contains(&suite),
        };
        is_listed && !self.exclude.contains(&suite)
    }

    /// `has_passed` is whether an expensive suite has passed with its current inputs.
    pub(super) fn select(&self, has_passed: impl Fn(Suite) -> bool) -> Selection {
        let runs = |suite| self.includes(suite) && !(self.skips_unchanged() && has_passed(suite));
        let mut selection = Selection::default();
        for suite in Suite::value_variants().iter().copied().filter(|suite| !suite.whole().is_some_and(runs)) {
            if runs(suite) {
                selection.run.push(suite);
            } else if self.includes(suite) {
                selection.unchanged.push(suite);
            } else {
                selection.unselected.push(suite);
            }
        }
        selection
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suites_are_selected_in_a_fixed_order() {
        let only = Options::only(&[Suite::E2e, Suite::Lint, Suite::E2e]);
        assert_eq!(only.select(|_| true).run, [Suite::Lint, Suite::E2e]);
        let quick = Options { quick: true, exclude: vec![Suite::Lint], ..Options::default() };
        assert_eq!(quick.select(|_| true).run, [Suite::Python, Suite::Unit, Suite::Simulations, Suite::Golden]);
    }

    #[test]
    fn the_full_command_runs_everything_but_the_slow_suite_whatever_has_passed() {
        let all = Options::default().select(|_| true);
        assert_eq!(all.unchanged, []);
        assert_eq!(all.unselected, [Suite::Slow]);
        let without_docker = Options { exclude: vec![Suite::Compose], ..Options::default() }.select(|_| true);
        assert!(!without_docker.run.contains(&Suite::ComposeMain));
    }

    #[test]
    fn ci_runs_a_changed_suite_whole_and_the_main_tests_of_an_unchanged_one() {
        let ci = Options { core: true, ci: true, ..Options::default() };
        let selection = ci.select(|suite| [Suite::Faults, Suite::Compose].contains(&suite));
        assert_eq!(selection.unchanged, [Suite::Faults, Suite::Compose]);
        assert_eq!(selection.unselected, [Suite::Slow]);
        let runs = [Suite::Unit, Suite::ComposeMain, Suite::E2e, Suite::E2eMain].map(|it| selection.run.contains(&it));
        assert_eq!(runs, [true, true, true, false]);
    }
}
