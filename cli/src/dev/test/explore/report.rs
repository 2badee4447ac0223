//! The verdict on each run, the progress, and the reports.

use std::{
    fs::File,
    io::Write as _,
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use anyhow::Context as _;
use serde::Serialize;
use serde_json::json;
use tokio::time::Instant;
use trireme_testing::fault::Request;

use super::{
    Options,
    baseline::Baseline,
    runner::Run,
    trial::{self, Trial},
};
use crate::{
    inspect::diagnosis_text::count,
    ui::terminal::{self, whole_seconds},
};

/// The most problems that are printed for one run.
const MAX_PROBLEMS: usize = 10;
/// The most writes that are printed, around the injected one. Writes without an effect are left out.
const MAX_WRITES: usize = 30;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Verdict {
    Ok,
    /// It reached the expected state, but only after `--recovery`.
    Slow,
    Differs,
    /// It differs exactly as an earlier run did in which only a watch lagged. That run counts as the failure.
    Race,
    /// Its state differed, and was still changing.
    Unfinished,
    /// No request met the fault.
    Unused,
    /// It did not run, because of the budget or an interruption.
    #[default]
    Skipped,
}

#[derive(Default, Serialize)]
pub(super) struct Outcome {
    seed: String,
    pub(super) verdict: Verdict,
    seconds: f64,
    problems: Vec<String>,
    /// The operator's, unless the run was as expected.
    writes: Vec<Request>,
}

pub(super) struct Report {
    /// In the order of the plan.
    outcomes: Vec<Outcome>,
    json: Option<ReportFile>,
    junit: Option<ReportFile>,
    jobs: u8,
    started: Instant,
    last_progress: Option<Instant>,
}

/// A file that the user has named for a report.
struct ReportFile {
    path: PathBuf,
    file: File,
}

impl ReportFile {
    fn create(path: &Path) -> anyhow::Result<Self> {
        let file = File::create(path).with_context(|| format!("cannot write {}", path.display()))?;
        Ok(Self { path: path.to_owned(), file })
    }

    fn write(&self, text: &str) -> anyhow::Result<()> {
        (&self.file).write_all(text.as_bytes()).with_context(|| format!("cannot write {}", self.path.display()))
    }
}

impl Verdict {
    fn of(run: &Run) -> Self {
        let ending = &run.ending;
        if !run.failures.is_empty() {
            return Self::Differs;
        }

        // A wrong state is the fault's doing, unless timing alone leads to it or the operator had not finished.
        if !ending.differences.is_empty() {
            return if ending.race.is_some() {
                Self::Race
            } else if ending.is_changing {
                Self::Unfinished
            } else {
                Self::Differs
            };
        }

        // The right state proves something only if the operator has met the fault.
        if !run.was_injected {
            Self::Unused
        } else if ending.delay.is_some() {
            Self::Slow
        } else {
            Self::Ok
        }
    }

    fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    fn is_failure(self) -> bool {
        matches!(self, Self::Differs | Self::Unfinished)
    }
}

impl Outcome {
    /// Turns a finished run into its verdict, and the lines that explain that to the user.
    pub(super) fn new(trial: &Trial, run: Run) -> Self {
        let verdict = Verdict::of(&run);
        let Run { was_injected, failures, ending, requests, duration } = run;

        // The failures and the notes on the verdict come first, because only the first problems are printed.
        let mut problems = failures;
        if let Some(race) = ending.race {
            problems.push(format!("timing alone leads to this state, as {race} has shown"));
        }
        if ending.is_changing {
            problems.push("not finished: these were still changing; raise --confirm".to_owned());
        }
        if verdict.is_failure() && !was_injected {
            problems.push("the fault was not injected, so the run differs by itself".to_owned());
        }
        if let (Verdict::Slow, Some(delay)) = (verdict, ending.delay) {
            problems.push(format!("the operator recovered after {}", whole_seconds(delay)));
        }

        problems.extend(ending.differences);
        for difference in ending.dismissed {
            problems.push(format!("ignored, because it varies without a fault too: {difference}"));
        }

        // The user needs the operator's writes, and any other request that met the fault, only to debug a failure.
        let mut writes = Vec::new();
        if verdict.is_failure() {
            writes
                .extend(requests.into_iter().filter(|request| trial::is_work(request) || trial::is_injected(request)));
        }

        Self { seed: trial.to_string(), verdict, seconds: duration.as_secs_f64(), problems, writes }
    }

    /// The lines that are printed below the verdict.
    fn details(&self) -> Vec<String> {
        let mut lines = Vec::from_iter(self.problems.iter().take(MAX_PROBLEMS).map(|problem| format!("  {problem}")));
        if self.problems.len() > MAX_PROBLEMS {
            lines.push(format!("  and {} more", self.problems.len() - MAX_PROBLEMS));
        }

        if self.verdict.is_failure() {
            lines.push("  The operator's writes, with their status codes and trace IDs:".to_owned());
            lines.extend(self.write_lines());
        }

        if self.verdict.is_failure() || self.verdict == Verdict::Race {
            lines.push(format!("  To repeat this run, add: --seed {}", self.seed));
        }
        lines
    }

    /// One line for each of the operator's writes that can help to explain a failure, up to [`MAX_WRITES`].
    fn write_lines(&self) -> Vec<String> {
        // A write that has succeeded without changing anything explains nothing, unless it has met the fault.
        let relevant = Vec::from_iter(
            self.writes
                .iter()
                .filter(|write| trial::has_effect(write) || write.code >= 300 || trial::is_injected(write)),
        );

        // Show those around the first one that has met the fault, or the last ones if none has.
        let injected = relevant.iter().position(|write| trial::is_injected(write)).unwrap_or(relevant.len());
        let latest_start = relevant.len().saturating_sub(MAX_WRITES);
        let start = injected.saturating_sub(MAX_WRITES / 2).min(latest_start);

        let mut lines = Vec::new();
        for write in relevant.iter().skip(start).take(MAX_WRITES) {
            let mark = if trial::is_injected(write) { "  (injected)" } else { "" };
            let line = format!("    {} {}  {}{mark}", write.code, describe(write), write.trace);
            lines.push(line.trim_end().to_owned());
        }

        let left_out = self.writes.len() - lines.len();
        if left_out > 0 {
            lines.push(format!("    and {left_out} others, which --json lists"));
        }
        lines
    }

    fn test_case(&self) -> String {
        let details = escape(&self.details().join("\n"));
        let verdict = self.verdict.name();
        let body = match self.verdict {
            Verdict::Ok => String::new(),
            Verdict::Slow | Verdict::Race => format!("<system-out>{details}</system-out>"),
            Verdict::Differs | Verdict::Unfinished => format!("<failure message=\"{verdict}\">{details}</failure>"),
            Verdict::Unused | Verdict::Skipped => format!("<skipped message=\"{verdict}\"/>"),
        };
        let name = escape(&self.seed);
        format!("  <testcase classname=\"explore\" name=\"{name}\" time=\"{:.3}\">{body}</testcase>\n", self.seconds)
    }
}

impl Report {
    /// Creates the files at once, so that a wrong path costs no run.
    pub(super) fn new(options: &Options) -> anyhow::Result<Self> {
        let json = options.json.as_deref().map(ReportFile::create).transpose();
        let junit = options.junit.as_deref().map(ReportFile::create).transpose();
        Ok(Self {
            outcomes: Vec::new(),
            json: json?,
            junit: junit?,
            jobs: options.jobs,
            started: Instant::now(),
            last_progress: None,
        })
    }

    /// Records the planned trials, all as skipped until they have run, and prints what the baseline has shown.
    pub(super) fn begin(&mut self, baseline: &Baseline, trials: &[Trial]) -> anyhow::Result<()> {
        self.started = Instant::now();
        self.outcomes = trials.iter().map(|trial| Outcome { seed: trial.to_string(), ..Outcome::default() }).collect();

        let writes = count(trial::writes(&baseline.requests).len(), "write");
        print(&format!("Without a fault, the operator makes {writes}. Trying {}.", count(trials.len(), "fault")))?;
        if !baseline.is_finished {
            print("It had not finished: its objects were still changing after --recovery and --confirm.")?;
        }

        let unstable = baseline.expected.borrow().unstable_objects().join(", ");
        if !unstable.is_empty() {
            print(&format!("These objects differ even without a fault, and are ignored: {unstable}"))?;
        }
        Ok(())
    }

    /// Prints and records the outcome of a run. From time to time it also estimates how long the others will take.
    pub(super) fn add(&mut self, outcome: Outcome) -> anyhow::Result<()> {
        print(&format!("{:<8} {}", outcome.verdict.name(), outcome.seed))?;
        for line in outcome.details() {
            print(&line)?;
        }

        if let Some(planned) = self.outcomes.iter_mut().find(|planned| planned.seed == outcome.seed) {
            *planned = outcome;
        }

        let remaining = self.count(|verdict| verdict == Verdict::Skipped);
        if remaining > 0 && self.last_progress.is_none_or(|at| at.elapsed() >= PROGRESS_INTERVAL) {
            self.last_progress = Some(Instant::now());
            let done = self.outcomes.len() - remaining;
            let estimate = whole_seconds(estimate(self.started.elapsed(), done, remaining, self.jobs));
            eprintln!("[{done}/{}] The other runs will take about {estimate}.", self.outcomes.len());
        }
        Ok(())
    }

    pub(super) fn print_summary(&self) -> anyhow::Result<ExitCode> {
        let findings = self.count(Verdict::is_failure);
        let skipped = self.count(|verdict| verdict == Verdict::Skipped);
        for outcome in self.outcomes.iter().filter(|outcome| outcome.verdict == Verdict::Skipped) {
            print(&format!("skipped  {}", outcome.seed))?;
        }
        print(&format!("{findings} of {} runs ended in a different state.", self.outcomes.len() - skipped))?;
        let races = self.count(|verdict| verdict == Verdict::Race);
        if races > 0 {
            print(&format!(
                "{} repeated a race among those. Explore again once it is fixed.",
                count(races, "other run")
            ))?;
        }
        if skipped > 0 {
            print(&format!("Not finished: the budget has left {} untried.", count(skipped, "fault")))?;
        }
        Ok(if findings == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }

    pub(super) fn has_tried_any(&self) -> bool {
        self.count(|verdict| verdict != Verdict::Skipped) > 0
    }

    /// Writes the reports that the user has requested. `error` is what has ended the command early.
    pub(super) fn write_files(&self, error: Option<&anyhow::Error>) -> anyhow::Result<()> {
        let error = error.map(|error| format!("{error:#}"));

        if let Some(file) = &self.json {
            file.write(&format!("{:#}\n", json!({"runs": self.outcomes, "error": error})))?;
        }
        if let Some(file) = &self.junit {
            file.write(&self.junit_xml(error.as_deref()))?;
        }
        Ok(())
    }

    /// A test suite with a case for each trial, and one more for an error that has ended the command early.
    fn junit_xml(&self, error: Option<&str>) -> String {
        let mut cases = String::from_iter(self.outcomes.iter().map(Outcome::test_case));
        if let Some(error) = error {
            let error = escape(error);
            cases += &format!("  <testcase classname=\"explore\" name=\"explore\"><error>{error}</error></testcase>\n");
        }

        let errors = usize::from(error.is_some());
        format!(
            "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n\
             <testsuite name=\"trireme test explore\" tests=\"{}\" failures=\"{}\" errors=\"{errors}\" skipped=\"{}\">\n\
             {cases}</testsuite>\n",
            self.outcomes.len() + errors,
            self.count(Verdict::is_failure),
            self.count(|verdict| matches!(verdict, Verdict::Unused | Verdict::Skipped)),
        )
    }

    fn count(&self, condition: impl Fn(Verdict) -> bool) -> usize {
        self.outcomes.iter().filter(|outcome| condition(outcome.verdict)).count()
    }
}

pub(super) fn print_unfinished_statuses(baseline: &Baseline) -> anyhow::Result<()> {
    baseline.expected.borrow().unfinished_statuses().try_for_each(|object| {
        print(&format!(
            "The status of {object} was ignored: it varies without a fault, and the operator keeps writing. \
             Look for a repeated error in the operator's log, or let the test wait for the final status."
        ))
    })
}

/// The time that the remaining runs will take. When the first run ends, those of the other jobs are nearly done too.
fn estimate(elapsed: Duration, done: usize, remaining: usize, jobs: u8) -> Duration {
    elapsed.mul_f64(remaining as f64 / done.max(jobs.into()) as f64)
}

pub(super) fn describe(request: &Request) -> String {
    let object = format!("{}/{}", request.namespace, request.name);
    format!("{} {} {}", request.verb, request.resource, object.trim_matches('/'))
}

fn escape(text: &str) -> String {
    terminal::sanitize(text).replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

fn print(text: &str) -> anyhow::Result<()> {
    terminal::line(terminal::sanitize(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_estimate_counts_the_runs_of_all_jobs() {
        let seconds = |elapsed, done, jobs| estimate(Duration::from_secs(elapsed), done, 24, jobs).as_secs();
        assert_eq!([seconds(30, 1, 1), seconds(30, 1, 4), seconds(60, 8, 4)], [720, 180, 180]);
    }
}
