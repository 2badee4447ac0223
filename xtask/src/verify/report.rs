//! Renders the results as Markdown, ending in the table of `docs/reference/compatibility.md`.

use std::collections::BTreeSet;

use super::{
    progress::{Counts, Progress},
    step::{NETWORK, Step},
};
use crate::conformance::{Outcome, Test};

pub(super) fn render(steps: &[Progress]) -> String {
    let mut sections = [exceptions(steps), step_table(steps), sig_table(steps)].to_vec();
    sections.retain(|section| !section.is_empty());
    sections.join("\n")
}

/// Lists the tests that failed, that skipped themselves although they must pass, or that passed only on a repeat.
fn exceptions(steps: &[Progress]) -> String {
    let line = |progress: &Progress, test: &Test| {
        let attempts = progress.attempts(test);
        let what = match (attempts.last()?, progress.pass_list.contains(&test.name)) {
            (Outcome::Passed, _) if attempts.len() > 1 => format!("passed only on attempt {}", attempts.len()),
            (Outcome::Passed, _) | (Outcome::Skipped, false) => return None,
            (Outcome::Skipped, true) => "SKIPPED, but on the pass list".to_owned(),
            (Outcome::Failed, true) => "FAILED".to_owned(),
            (Outcome::Failed, false) => "failed, not on the pass list".to_owned(),
        };
        Some(format!("- {}: {what}: {}\n", progress.step, test.name))
    };
    steps.iter().flat_map(|progress| progress.tests.iter().filter_map(move |test| line(progress, test))).collect()
}

fn step_table(steps: &[Progress]) -> String {
    let rows = steps.iter().map(|progress| {
        let counts = progress.count(|_| true);
        let result = match progress.step {
            Step::Faults if counts.repeated > 0 => "passed only on a repeat".to_owned(),
            Step::Faults if counts.passed > 0 => "passed".to_owned(),
            Step::Faults if counts.failed > 0 => "failed".to_owned(),
            _ => ratio(counts, true),
        };
        format!("| {} | {result} |\n", progress.step)
    });
    format!("| Step | Result |\n|---|---|\n{}", String::from_iter(rows))
}

fn sig_table(steps: &[Progress]) -> String {
    let find = |step: Step| steps.iter().find(|progress| progress.step == step);
    let tests = [Step::Conformance, Step::Extended].into_iter().filter_map(find).flat_map(|progress| &progress.tests);
    let rows = BTreeSet::from_iter(tests.map(Test::group)).into_iter().map(|group| {
        let count = |step| find(step).map(|progress| progress.count(|test| test.group() == group)).unwrap_or_default();
        let mut conformance = conformance_cell(count(Step::Conformance));
        if group == NETWORK {
            let iptables = conformance_cell(count(Step::Iptables));
            conformance = if conformance == iptables && count(Step::Iptables).repeated == 0 {
                format!("{conformance}, in both proxy modes")
            } else {
                format!("{conformance}; in iptables mode {iptables}")
            };
        }
        let cells = [group.trim_start_matches("sig-"), &conformance, &ratio(count(Step::Extended), false)];
        let cells = cells.map(|cell| if cell.is_empty() { " ".to_owned() } else { format!(" {cell} ") });
        format!("|{}|\n", cells.join("|"))
    });
    format!("| SIG | Conformance | Extended |\n|---|---|---|\n{}", String::from_iter(rows))
}

/// Only the number of tests, if each passed at its first attempt.
fn conformance_cell(counts: Counts) -> String {
    match counts {
        Counts { passed: 1.., repeated: 0, failed: 0, skipped: 0, not_run: 0 } => counts.passed.to_string(),
        _ => ratio(counts, true),
    }
}

/// How many passed of those that ran, such as `62 of 63`, and what qualifies that. Empty if there are no tests.
fn ratio(counts: Counts, show_skipped: bool) -> String {
    let Counts { passed, repeated, failed, skipped, not_run } = counts;
    if passed + failed + skipped == 0 {
        return if not_run > 0 { "not run" } else { "" }.to_owned();
    }
    let notes =
        [(repeated, "only on a repeat"), (if show_skipped { skipped } else { 0 }, "skipped"), (not_run, "not run")];
    let notes = notes.iter().filter(|(n, _)| *n > 0).map(|(n, what)| format!(", {n} {what}"));
    format!("{passed} of {}{}", passed + failed, String::from_iter(notes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::conformance::Outcome::{Failed, Passed, Skipped};

    #[test]
    fn a_complete_run_gives_the_documented_table() {
        let network = ("[sig-network] a", true, &[Passed][..]);
        let steps = [
            Progress::of(Step::Conformance, &[("[sig-architecture] a", true, &[Passed]), network]),
            Progress::of(Step::Iptables, &[network]),
            Progress::of(
                Step::Extended,
                &[network, ("[sig-network] b", false, &[Failed]), ("[sig-network] c", false, &[Skipped])],
            ),
            Progress::of(Step::Faults, &[("faults", true, &[Passed])]),
        ];
        let expected = "\
- extended: failed, not on the pass list: [sig-network] b

| Step | Result |
|---|---|
| conformance | 2 of 2 |
| iptables | 1 of 1 |
| extended | 1 of 2, 1 skipped |
| faults | passed |

| SIG | Conformance | Extended |
|---|---|---|
| architecture | 1 | |
| network | 1, in both proxy modes | 1 of 2 |
";
        assert_eq!(render(&steps), expected);
    }

    #[test]
    fn repeats_failures_and_gaps_are_shown() {
        let steps = [
            Progress::of(
                Step::Conformance,
                &[
                    ("[sig-apps] a", true, &[Failed, Failed, Passed]),
                    ("[sig-cli] a", true, &[Failed]),
                    ("[sig-cli] b", true, &[]),
                    ("[sig-network] a", true, &[Passed]),
                ],
            ),
            Progress::of(Step::Iptables, &[("[sig-network] a", true, &[])]),
            Progress::of(Step::Extended, &[("[sig-cli] c", true, &[])]),
            Progress::of(Step::Faults, &[("faults", true, &[Failed, Passed])]),
            Progress::of(Step::Slow, &[("slow", true, &[])]),
        ];
        let expected = "\
- conformance: passed only on attempt 3: [sig-apps] a
- conformance: FAILED: [sig-cli] a
- faults: passed only on attempt 2: faults

| Step | Result |
|---|---|
| conformance | 2 of 3, 1 only on a repeat, 1 not run |
| iptables | not run |
| extended | not run |
| faults | passed only on a repeat |
| slow | not run |

| SIG | Conformance | Extended |
|---|---|---|
| apps | 1 of 1, 1 only on a repeat | |
| cli | 0 of 1, 1 not run | not run |
| network | 1; in iptables mode not run | |
";
        assert_eq!(render(&steps), expected);
    }
}
