//! Decides which suites run. Performs no I/O.

use clap::ValueEnum as _;

use super::suite::Suite;

/// Which suites to run.
#[derive(clap::Args, Default)]
pub(crate) struct Options {
    /// Run the suites that need only Rust and Python: unit and golden. No system package is installed.
    #[arg(long, conflicts_with_all = ["only", "quick"])]
    pub(super) core: bool,
    /// Add the other suites that CI runs on every change (root, Go, Node.js).
    #[arg(long, requires = "core")]
    pub(super) ci: bool,
    /// Run only the suites that need no root, Go or Docker: lint, python, unit, simulations and golden.
    #[arg(long, conflicts_with = "only")]
    quick: bool,
    /// Run only these suites (comma-separated).
    #[arg(long, value_name = "SUITES", value_delimiter = ',')]
    only: Vec<Suite>,
    /// Exclude these suites (comma-separated).
    #[arg(long, value_name = "SUITES", value_delimiter = ',', hide_possible_values = true)]
    exclude: Vec<Suite>,
    /// Fail if a selected suite is skipped because a prerequisite is missing.
    #[arg(long)]
    pub(super) no_skips: bool,
    /// Run one suite at a time.
    #[arg(long)]
    pub(super) serial: bool,
    /// Run nothing, but write this machine's CPU times to tests/suites.tsv, as the budgets.
    #[arg(long, exclusive = true)]
    pub(super) record: bool,
}

/// A suite that runs as a part of another is in neither list.
#[derive(Debug, Default)]
pub(super) struct Selection {
    pub(super) run: Vec<Suite>,
    pub(super) unselected: Vec<Suite>,
}

impl Options {
    pub(super) fn only(suites: &[Suite]) -> Self {
        Self { only: suites.to_vec(), ..Self::default() }
    }

    /// Whether this is a newcomer's run, which installs and compiles as little as it can.
    pub(super) fn is_core_only(&self) -> bool {
        self.core && !self.ci
    }

    fn includes(&self, suite: Suite) -> bool {
        let is_listed = match self {
            Self { ci: true, .. } => Suite::CI.contains(&suite),
            Self { core: true, .. } => Suite::CORE.contains(&suite),
            Self { quick: true, .. } => Suite::QUICK.contains(&suite),
            Self { only, .. } if only.is_empty() => suite != Suite::Slow && suite.whole().is_none(),
            Self { only, .. } => only.contains(&suite),
        };
        is_listed && !self.exclude.contains(&suite)
    }

    pub(super) fn select(&self) -> Selection {
        let mut selection = Selection::default();
        for &suite in Suite::value_variants() {
            if suite.whole().is_some_and(|whole| self.includes(whole)) {
                continue;
            }
            if self.includes(suite) {
                selection.run.push(suite);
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
        assert_eq!(only.select().run, [Suite::Lint, Suite::E2e]);
        let quick = Options { quick: true, exclude: vec![Suite::Lint], ..Options::default() };
        assert_eq!(quick.select().run, [Suite::Python, Suite::Unit, Suite::Simulations, Suite::Golden]);
    }

    #[test]
    fn the_full_command_runs_everything_but_the_slow_suite() {
        assert_eq!(Options::default().select().unselected, [Suite::Slow]);
        let without_docker = Options { exclude: vec![Suite::Compose], ..Options::default() }.select();
        assert!(!without_docker.run.contains(&Suite::ComposeMain));
    }

    #[test]
    fn ci_always_runs_the_same_suites_and_among_them_the_core() {
        let ci = Options { core: true, ci: true, ..Options::default() }.select();
        assert_eq!(ci.run, Suite::CI);
        assert!(Suite::CORE.iter().all(|suite| ci.run.contains(suite)));
    }
}
