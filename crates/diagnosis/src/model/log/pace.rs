//! Tells from the times of a log's lines whether its errors are going on, and since when.

use jiff::{SignedDuration, Timestamp};

use super::{Line, RECENT_LINES};

/// Lines that follow each other this closely report one event.
pub(super) const SAME_EVENT: SignedDuration = SignedDuration::from_millis(500);
/// Fewer failures may come from a restart of what the application uses.
const MIN_FAILURES: usize = 3;
/// Errors that recur more slowly must do so at a steady pace.
const FREQUENT: SignedDuration = SignedDuration::from_secs(4);
/// An error that has not been repeated for this long is over.
const MAX_SILENCE: SignedDuration = SignedDuration::from_mins(10);

/// What a log says about the present.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum State {
    /// It has no recent error, or the errors have stopped.
    Quiet,
    /// No success has followed its last error.
    Error,
    /// Errors have recurred at their usual pace since then.
    Failing {
        since: Timestamp,
        /// Whether the program reported success at regular intervals before.
        was_healthy: bool,
    },
}

/// A program that reported success at regular intervals, and now repeats something else instead, is failing in words of
/// its own.
pub(super) fn mark(mut lines: Vec<Line>) -> Vec<Line> {
    let Some(last_success) = lines.iter().rfind(|line| line.is_success).map(Line::shape) else { return lines };
    let routine = lines.iter().filter(|line| line.is_success && line.shape() == last_success);
    let times = Vec::from_iter(routine.filter_map(|line| line.at));
    let steady = times.windows(3).filter_map(|three| {
        let first = three[1].duration_since(three[0]);
        let second = three[2].duration_since(three[1]);
        (first >= SAME_EVENT && (first - second).abs() <= first / 4).then_some(first)
    });
    let Some((interval, end)) = steady.min().zip(lines.last().and_then(|line| line.at)) else { return lines };
    for line in lines.iter_mut().filter(|line| !line.is_success) {
        let next = times.partition_point(|success| Some(*success) <= line.at);
        let Some((previous, at)) = times[..next].last().zip(line.at) else { continue };
        let pause = times.get(next).unwrap_or(&end).duration_since(*previous);
        line.replaces_success = at.duration_since(*previous) >= interval * 3 / 4
            && (pause >= interval * 7 / 4 || line.is_error && next == times.len());
    }
    let shapes = Vec::from_iter(lines.iter().map(|line| (!line.is_success).then(|| line.shape())));
    // What it also writes while it succeeds is no error.
    let is_instead = |own: &Option<String>| {
        let mut alike = lines.iter().zip(&shapes).filter(|(_, other)| *other == own).map(|(line, _)| line);
        let instead = alike.clone().filter(|line| line.replaces_success).count();
        instead > 1
            && alike.all(|line| {
                line.replaces_success || line.at < times.first().copied() || line.at > times.last().copied()
            })
    };
    let errors = Vec::from_iter(shapes.iter().map(|shape| shape.is_some() && is_instead(shape)));
    for (line, _) in lines.iter_mut().zip(errors).filter(|(_, is_error)| *is_error) {
        line.is_error = true;
        line.replaces_success = true;
    }
    lines
}

/// The time of the last line before `since` that the program had repeated, and that is a success or has stopped since.
pub(super) fn last_routine(lines: &[Line], since: Timestamp) -> Option<Timestamp> {
    let (before, during) = lines.split_at(lines.partition_point(|line| line.at < Some(since)));
    let is_routine = |line: &&Line| {
        let shape = line.shape();
        let first = before.iter().find(|it| it.shape() == shape).and_then(|it| it.at);
        let is_repeated = line.at.zip(first).is_some_and(|(at, first)| at.duration_since(first) >= SAME_EVENT);
        is_repeated && (line.is_success || during.iter().all(|it| it.shape() != shape))
    };
    before.iter().rev().take(RECENT_LINES).filter(|line| !line.is_error).find(is_routine)?.at
}

/// The error lines of one event.
#[derive(Clone, Copy)]
struct Failure {
    at: Timestamp,
    /// How many successes followed it before the next failure.
    successes: usize,
    replaces_success: bool,
}

/// `now` is absent if the log has ended.
pub(super) fn state(lines: &[Line], now: Option<Timestamp>) -> State {
    let mut recent = lines.iter().rev().take(RECENT_LINES);
    let last_error = recent.find(|line| line.is_error || line.is_success).filter(|line| line.is_error);
    let fallback = if last_error.is_some() { State::Error } else { State::Quiet };
    let failures = failures(lines);
    let Some((now, latest)) = now.zip(failures.first()) else { return fallback };
    let silence = now.duration_since(latest.at);
    if silence > MAX_SILENCE {
        return State::Quiet;
    }
    // The last few failures set the pace.
    let gaps =
        failures.windows(2).take(MIN_FAILURES).map(|pair| (pair[0].at.duration_since(pair[1].at), pair[1].successes));
    let (paces, successes): (Vec<_>, Vec<_>) = gaps.unzip();
    let Some((pace, usual_successes)) = paces.iter().copied().min().zip(successes.into_iter().min()) else {
        return fallback;
    };
    // Rare errors at odd times have their own causes.
    let pause = if pace <= FREQUENT { pace * 2 + SignedDuration::from_secs(1) } else { pace * 5 / 4 };
    // A program that reports each success would have reported its recovery.
    let reports_successes = latest.replaces_success;
    let pause = if reports_successes { pause * 2 } else { pause };
    let continues = |pair: &&[Failure]| {
        pair[0].at.duration_since(pair[1].at) <= pause && pair[1].successes <= 3 * usual_successes + 1
    };
    let length = failures.windows(2).take_while(continues).count() + 1;
    // Not every program has a word for success.
    let has_moved_on = silence > pause && lines.last().is_some_and(|line| line.at > Some(latest.at + pace / 2));
    let fallback = if has_moved_on { State::Quiet } else { fallback };
    let is_steady = pace <= FREQUENT || reports_successes || usual_successes == 0;
    match length >= MIN_FAILURES && is_steady || length > 1 && reports_successes && latest.successes == 0 {
        true if latest.successes > 3 * usual_successes => State::Quiet,
        true if silence > pause => fallback,
        true => State::Failing { since: failures[length - 1].at, was_healthy: reports_successes },
        false => fallback,
    }
}

/// The latest first. Lines without a time have none.
fn failures(lines: &[Line]) -> Vec<Failure> {
    let mut failures = Vec::<Failure>::new();
    let mut successes = 0;
    for (at, line) in lines.iter().rev().filter_map(|line| Some((line.at?, line))) {
        successes += usize::from(line.is_success);
        let is_same = successes == 0 && failures.last().is_some_and(|last| last.at.duration_since(at) < SAME_EVENT);
        if line.is_error && !is_same {
            failures.push(Failure {
                at,
                successes: std::mem::take(&mut successes),
                replaces_success: line.replaces_success,
            });
        }
    }
    failures
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The second at which the current errors began, for a log with one line in each second.
    fn start(lines: &[&str], silence: usize) -> Option<i64> {
        let at = |second: usize| Timestamp::from_second(second.try_into().unwrap()).unwrap();
        let text = String::from_iter(lines.iter().enumerate().map(|(second, line)| format!("{} {line}\n", at(second))));
        match state(&mark(text.lines().filter_map(Line::parse).collect()), Some(at(lines.len() + silence))) {
            State::Failing { since, .. } => Some(since.as_second()),
            State::Quiet | State::Error => None,
        }
    }

    #[test]
    fn only_errors_that_still_recur_are_a_run() {
        assert_eq!(start(&["ok", "refused", "ok", "ok", "ok", "refused", "refused", "refused"], 0), Some(5));
        assert_eq!(start(&["ok", "refused", "ok", "refused", "ok", "refused", "ok"], 0), Some(1), "half of them fail");
        assert_eq!(start(&["ok", "ok", "ok", "got 3", "ok", "got 4", "got 5"], 0), Some(3), "in words of its own");
        assert_eq!(start(&["200", "job", "job", "200", "job", "job", "200", "job", "job"], 0), None, "none is missing");
        assert_eq!(start(&["refused", "refused", "refused", "connected"], 0), None);
        assert_eq!(start(&["refused", "refused", "refused"], 60), None);
        assert_eq!(start(&["level=info error=null", "level=info error=null", "level=info error=null"], 0), None);
    }
}
