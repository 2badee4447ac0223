//! The end of a container's log, and whether it shows that the application is failing now.

mod onset;
mod pace;

use std::collections::BTreeSet;

use jiff::Timestamp;
use serde_json::Value;

use crate::model::text::{mentions, words};
use crate::model::{Facts, Need, Object};
pub(crate) use pace::State;

const MAX_LINE_CHARS: usize = 500;
/// How many containers of a running Pod have their logs read.
const MAX_CONTAINERS: usize = 3;
/// How many of the last lines can be about the current failure.
const RECENT_LINES: usize = 12;
/// A shorter end of a log is probably all of it.
const FULL_TAIL_LINES: usize = 40;

/// In lower case.
const ERROR_WORDS: [&str; 27] = [
    "alert",
    "bad address",
    "can't",
    "cannot",
    "could not",
    "couldn't",
    "denied",
    "emerg",
    "error",
    "exception",
    "fail",
    "fatal",
    "forbidden",
    "invalid",
    "no route",
    "no such",
    "not found",
    "panic",
    "refused",
    "timed out",
    "timeout ",
    "traceback",
    "unable to",
    "unauthorized",
    "unavailable",
    "unknown host",
    "unreachable",
];
/// In an access log, the status follows the quoted request.
const SERVER_ERRORS: [&str; 4] = ["\" 500 ", "\" 502 ", "\" 503 ", "\" 504 "];
/// Counters and empty fields that have one of those words.
const NO_ERROR: [&str; 11] = [
    "errors",
    "0 fail",
    "failed=0",
    "failures=0",
    "error=null",
    "error=nil",
    "error=<nil>",
    "error=\"\"",
    "\"error\":null",
    "\"error\": null",
    "\"error\":\"\"",
];
/// The lines that start a stack trace of Python or Go, or join two of them.
const STACK_HEADINGS: [&str; 5] = ["Traceback (", "During handling of", "The above exception", "goroutine ", "panic({"];
const SUCCESS_WORDS: [&str; 11] = [
    "200",
    "connected",
    "healthy",
    "listening",
    "ok",
    "passed",
    "ready",
    "serving",
    "succeeded",
    "success",
    "successfully",
];

/// The end of one container's log.
pub(crate) struct Log<'a> {
    pub(crate) pod: &'a Object,
    /// The container's spec.
    pub(crate) container: &'a Value,
    pub(crate) is_previous: bool,
    /// Whether the run that wrote it is over.
    has_ended: bool,
    lines: Vec<Line>,
    pub(crate) state: State,
    /// Whether its lines reach back to the start of the current failure.
    pub(crate) has_onset: bool,
}

#[derive(Clone)]
struct Line {
    at: Option<Timestamp>,
    text: String,
    is_error: bool,
    is_success: bool,
    /// Whether it is part of a stack trace, whose names may have any word.
    is_frame: bool,
    /// Whether it stands where the program would have reported its routine success.
    replaces_success: bool,
}

pub(crate) fn is_error(line: &str) -> bool {
    let text = line.to_ascii_lowercase() + " ";
    let without_harmless = || NO_ERROR.iter().fold(text.clone(), |text, harmless| text.replace(harmless, ""));
    mentions(&text, &SERVER_ERRORS) || mentions(&text, &ERROR_WORDS) && mentions(&without_harmless(), &ERROR_WORDS)
}

impl Line {
    fn parse(line: &str) -> Option<Self> {
        let (first, rest) = line.split_once(' ').unwrap_or((line, ""));
        let at = first.parse().ok();
        let raw = if at.is_some() { rest } else { line };
        let is_frame = raw.starts_with([' ', '\t']) || STACK_HEADINGS.iter().any(|heading| raw.starts_with(heading));
        let text = clean(raw);
        let is_error = is_error(&text);
        let lower = text.to_lowercase();
        let is_success =
            !is_error && !lower.contains("not ") && words(&lower).any(|word| SUCCESS_WORDS.contains(&word));
        (!text.is_empty()).then_some(Self { at, text, is_error, is_success, is_frame, replaces_success: false })
    }

    /// The line without its times and counters.
    fn shape(&self) -> String {
        self.text.replace(|c: char| c.is_ascii_digit(), "")
    }
}

impl<'a> Log<'a> {
    /// The log of the run that failed, for the first container that is neither ready nor done.
    pub(crate) fn of_failing_container(facts: &Facts, pod: &'a Object) -> Option<Self> {
        let has_run =
            |status: &&Value| !status["state"]["waiting"].is_object() || status["lastState"]["terminated"].is_object();
        let is_done = |status: &Value| status["state"]["terminated"]["exitCode"] == 0 && status["restartCount"] == 0;
        let candidates = || pod.container_statuses().filter(has_run).filter(|status| !is_done(status));
        let status = candidates()
            .find(|status| status["ready"] != true)
            .or_else(|| candidates().find(|s| s["restartCount"] != 0))?;
        let has_restarted = status["state"]["running"].is_object() && status["lastState"]["terminated"].is_object();
        Self::of(facts, pod, status, has_restarted)
    }

    /// The logs of a Pod's running containers.
    pub(crate) fn of_running_containers(facts: &Facts, pod: &'a Object) -> Vec<Self> {
        let running = pod.container_statuses().filter(|status| status["state"]["running"].is_object());
        running.take(MAX_CONTAINERS).filter_map(|status| Self::of(facts, pod, status, false)).collect()
    }

    fn of(facts: &Facts, pod: &'a Object, status: &Value, prefers_previous: bool) -> Option<Self> {
        let name = status["name"].as_str()?;
        let read = |previous| {
            let namespace = pod.namespace().to_owned();
            let pod = pod.name().to_owned();
            let container = name.to_owned();
            let text = facts.evidence(Need::Log { namespace, pod, container, previous })?.0.as_str()?;
            Some((previous, pace::mark(text.lines().filter_map(Line::parse).collect())))
                .filter(|(_, lines)| !lines.is_empty())
        };
        let (is_previous, lines) = prefers_previous.then(|| read(true)).flatten().or_else(|| read(false))?;
        // A container that has exited had no chance to repeat its error.
        let is_running = !is_previous && status["state"]["running"].is_object();
        let state = pace::state(&lines, is_running.then_some(facts.now));
        let container = pod.container(name);
        let mut log = Self { pod, container, is_previous, has_ended: !is_running, lines, state, has_onset: true };

        // A long stack trace may have pushed the error out of the last lines.
        if log.state == State::Quiet && log.first_error().is_some() {
            log.state = State::Error;
        }
        if let Some(start) = log.failure_at_start().filter(|_| is_running && status["ready"] == true) {
            log.has_onset = log.add_onset(facts, start).is_some();
        }
        Some(log)
    }

    /// Where a failure begins that may be the continuation of one before these lines.
    fn failure_at_start(&self) -> Option<usize> {
        let start = match self.state {
            _ if self.lines.len() < FULL_TAIL_LINES => return None,
            State::Failing { since, .. } => self.lines.partition_point(|line| line.at < Some(since)),
            _ if self.lines.iter().any(|line| line.is_error || line.is_success) => return None,
            _ => (BTreeSet::from_iter(self.lines.iter().map(Line::shape)).len() <= 2).then_some(0)?,
        };
        (start < self.lines.len() / 2).then_some(start)
    }

    /// Judges the log as it was when that failure began, so that the result does not depend on its age.
    fn add_onset(&mut self, facts: &Facts, start: usize) -> Option<()> {
        let read = |since| {
            let [namespace, pod, container] = [self.pod.namespace(), self.pod.name(), self.name()].map(str::to_owned);
            let text = facts.evidence(Need::LogSince { namespace, pod, container, since })?.0.as_str()?;
            // The limit of bytes cuts the last line.
            Some(text[..text.rfind('\n')?].lines().filter_map(Line::parse).collect())
        };

        let excerpt = pace::mark(onset::find(&self.lines[start..], self.started()?, read)?);
        let State::Failing { since, was_healthy } = pace::state(&excerpt, excerpt.last()?.at) else { return None };
        let errors = BTreeSet::from_iter(excerpt.iter().filter(|line| line.is_error).map(Line::shape));
        let mut lines = self.lines.clone();
        for line in lines.iter_mut().filter(|line| line.is_error || errors.contains(&line.shape())) {
            line.is_error = true;
            line.replaces_success = was_healthy;
        }
        matches!(pace::state(&lines, Some(facts.now)), State::Failing { .. }).then(|| {
            self.state = State::Failing { since, was_healthy };
            self.lines = onset::join(excerpt, lines);
        })
    }

    /// When its running container started.
    pub(crate) fn started(&self) -> Option<Timestamp> {
        let status = self.pod.container_statuses().find(|status| status["name"] == self.name())?;
        status["state"]["running"]["startedAt"].as_str()?.parse().ok()
    }

    /// When it last reported its routine work before the current failure.
    pub(crate) fn last_routine(&self) -> Option<Timestamp> {
        let State::Failing { since, .. } = self.state else { return None };
        pace::last_routine(&self.lines, since)
    }

    pub(crate) fn name(&self) -> &str {
        self.container["name"].as_str().unwrap_or_default()
    }

    /// The lines that can be about the current failure.
    pub(crate) fn lines(&self) -> impl DoubleEndedIterator<Item = &str> {
        self.recent().map(|line| line.text.as_str())
    }

    /// When it last said something new.
    pub(crate) fn last_news(&self) -> Option<Timestamp> {
        let (last, earlier) = self.lines.split_last()?;
        last.at.filter(|_| earlier.iter().all(|line| line.text != last.text))
    }

    /// The errors of the current failure, the latest first.
    pub(crate) fn errors(&self) -> impl Iterator<Item = &str> {
        let lines: Vec<&Line> = match self.state {
            State::Failing { since, .. } => {
                let is_earlier = |line: &Line| line.at.is_some_and(|at| since.duration_since(at) >= pace::SAME_EVENT);
                self.lines[self.lines.partition_point(is_earlier)..].iter().collect()
            }
            State::Quiet | State::Error => self.recent().collect(),
        };
        lines.into_iter().rev().filter(|line| line.is_error).take(RECENT_LINES + 1).map(|line| line.text.as_str())
    }

    /// The error with which a run that has ended began to fail. The later ones are often only its consequences.
    pub(crate) fn first_error(&self) -> Option<&str> {
        Some(&self.lines[*self.final_errors().first()?].text)
    }

    /// The last error of a run that has ended, unless it only repeats the first.
    pub(crate) fn final_error(&self) -> Option<&str> {
        let errors = self.final_errors();
        let first = &self.lines[*errors.first()?];
        let last = &self.lines[*errors.last()?];
        if last.shape() == first.shape() { None } else { Some(&last.text) }
    }

    /// The last few lines that are worth reading: those of a run that has ended stop at its last error.
    pub(crate) fn excerpt(&self, count: usize) -> Vec<&str> {
        let mut lines: Vec<&Line> = match self.final_errors().last() {
            Some(&last) => self.lines[..=last].iter().filter(|line| !line.is_frame).collect(),
            None => self.lines.iter().collect(),
        };
        lines.split_off(lines.len().saturating_sub(count)).into_iter().map(|line| line.text.as_str()).collect()
    }

    /// The positions of the errors from which a run that has ended did not recover.
    fn final_errors(&self) -> Vec<usize> {
        if !self.has_ended {
            return Vec::new();
        }
        let last_success = self.lines.iter().rposition(|line| line.is_success && !line.is_frame);
        let after_success = last_success.map_or(0, |position| position + 1)..self.lines.len();
        after_success.filter(|&position| self.lines[position].is_error && !self.lines[position].is_frame).collect()
    }

    /// The last error, unless it is over.
    pub(crate) fn open_error(&self) -> Option<&str> {
        self.errors().next().filter(|_| self.state != State::Quiet)
    }

    /// The last lines, and the first error if that comes before them.
    fn recent(&self) -> impl DoubleEndedIterator<Item = &Line> {
        let start = self.lines.len().saturating_sub(RECENT_LINES);
        let first_error = self.final_errors().first().copied().filter(|position| *position < start);
        first_error.map(|position| &self.lines[position]).into_iter().chain(&self.lines[start..])
    }
}

/// The application writes the log, so nothing in it may reach a terminal as a control sequence.
fn clean(line: &str) -> String {
    let mut text = String::new();
    for c in line.trim().chars().take(MAX_LINE_CHARS) {
        if c.is_control() && c != '\t' { text.extend(c.escape_default()) } else { text.push(c) }
    }
    text
}
