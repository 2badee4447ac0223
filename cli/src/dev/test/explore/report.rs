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
    runner::{Baseline, Run},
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
    json: Option<(PathBuf, File)>,
    junit: Option<(PathBuf, File)>,
    jobs: u8,
    started: Instant,
    last_progress: Option<Instant>,
}

impl Verdict {
    fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    fn is_failure(self) -> bool {
        matches!(self, Self::Differs | Self::Unfinished)
    }
}

impl Outcome {
    pub(super) fn new(trial: &Trial, run: Run) -> Self {
        let Run { was_injected, failures: mut problems, ending, requests: mut writes, duration } = run;
        let verdict = match ending.differences.is_empty() {
            _ if !problems.is_empty() => Verdict::Differs,
            false if ending.race.is_some() => Verdict::Race,
            false if ending.is_changing => Verdict::Unfinished,
            false => Verdict::Differs,
            true if !was_injected => Verdict::Unused,
            true if ending.delay.is_some() => Verdict::Slow,
            true => Verdict::Ok,
        };
        let notes = [
            ending.race.map(|race| format!("timing alone leads to this state, as {race} has shown")),
            ending.is_changing.then(|| "not finished: these were still changing; raise --confirm".to_owned()),
            (verdict.is_failure() && !was_injected)
                .then(|| "the fault was not injected, so the run differs by itself".to_owned()),
            ending
                .delay
                .filter(|_| verdict == Verdict::Slow)
                .map(|it| format!("the operator recovered after {}", whole_seconds(it))),
        ];
        problems.extend(notes.into_iter().flatten().chain(ending.differences));
        problems
            .extend(ending.dismissed.iter().map(|it| format!("ignored, because it varies without a fault too: {it}")));
        writes.retain(|it| verdict.is_failure() && (trial::is_work(it) || !it.fault.is_empty()));
        Self { seed: trial.to_string(), verdict, seconds: duration.as_secs_f64(), problems, writes }
    }

    fn details(&self) -> Vec<String> {
        let mut lines = Vec::from_iter(self.problems.iter().take(MAX_PROBLEMS).map(|problem| format!("  {problem}")));
        lines.extend(self.problems.len().checked_sub(MAX_PROBLEMS + 1).map(|more| format!("  and {} more", more + 1)));
        if self.verdict.is_failure() {
            lines.push("  The operator's writes, with their status codes and trace IDs:".to_owned());
            let has_effect =
                |write: &&Request| write.revision.is_some() || write.code >= 300 || !write.fault.is_empty();
            let writes = Vec::from_iter(self.writes.iter().filter(has_effect));
            let injected = writes.iter().position(|write| !write.fault.is_empty()).unwrap_or(writes.len());
            let start = injected.saturating_sub(MAX_WRITES / 2).min(writes.len().saturating_sub(MAX_WRITES));
            let shown = &writes[start..writes.len().min(start + MAX_WRITES)];
            for write in shown {
                let mark = if write.fault.is_empty() { "" } else { "  (injected)" };
                lines.push(
                    format!("    {} {}  {}{mark}", write.code, describe(write), write.trace).trim_end().to_owned(),
                );
            }
            let others = self.writes.len() - shown.len();
            lines.extend((others > 0).then(|| format!("    and {others} others, which --json lists")));
        }
        if self.verdict.is_failure() || self.verdict == Verdict::Race {
            lines.push(format!("  To repeat this run, add: --seed {}", self.seed));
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
        let create = |path: &Path| {
            let file = File::create(path).with_context(|| format!("cannot write {}", path.display()));
            file.map(|file| (path.to_owned(), file))
        };
        let [json, junit] = [&options.json, &options.junit].map(|path| path.as_deref().map(create).transpose());
        Ok(Self {
            outcomes: Vec::new(),
            json: json?,
            junit: junit?,
            jobs: options.jobs,
            started: Instant::now(),
            last_progress: None,
        })
    }

    pub(super) fn begin(&mut self, baseline: &Baseline, trials: &[Trial]) -> anyhow::Result<()> {
        self.started = Instant::now();
        self.outcomes = trials.iter().map(|trial| Outcome { seed: trial.to_string(), ..Outcome::default() }).collect();
        let writes = count(trial::writes(&baseline.requests).len(), "write");
        print(&format!("Without a fault, the operator makes {writes}. Trying {}.", count(trials.len(), "fault")))?;
        if !baseline.is_finished {
            print("It had not finished: its objects were still changing after --recovery and --confirm.")?;
        }
        match baseline.expected.borrow().unstable_objects().join(", ") {
            names if names.is_empty() => Ok(()),
            names => print(&format!("These objects differ even without a fault, and are ignored: {names}")),
        }
    }

    pub(super) fn add(&mut self, outcome: Outcome) -> anyhow::Result<()> {
        print(&format!("{:<8} {}", outcome.verdict.name(), outcome.seed))?;
        outcome.details().iter().try_for_each(|line| print(line))?;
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

    /// `error` is what has ended the command early.
    pub(super) fn write_files(&self, error: Option<&anyhow::Error>) -> anyhow::Result<()> {
        let error = error.map(|error| format!("{error:#}"));
        let error_case = |error: &String| {
            format!("  <testcase classname=\"explore\" name=\"explore\"><error>{}</error></testcase>\n", escape(error))
        };
        let errors = error.iter().count();
        let junit = format!(
            "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n\
             <testsuite name=\"trireme test explore\" tests=\"{}\" failures=\"{}\" errors=\"{errors}\" skipped=\"{}\">\n\
             {}</testsuite>\n",
            self.outcomes.len() + errors,
            self.count(Verdict::is_failure),
            self.count(|verdict| matches!(verdict, Verdict::Unused | Verdict::Skipped)),
            String::from_iter(self.outcomes.iter().map(Outcome::test_case).chain(error.iter().map(error_case))),
        );
        let json = format!("{:#}\n", json!({"runs": self.outcomes, "error": error}));
        for (target, text) in [(&self.json, json), (&self.junit, junit)] {
            let Some((path, file)) = target else { continue };
            (&*file).write_all(text.as_bytes()).with_context(|| format!("cannot write {}", path.display()))?;
        }
        Ok(())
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
