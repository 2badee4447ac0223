//! Searches a log for the start of a failure that is older than the log's last lines.

use std::collections::BTreeSet;

use jiff::{SignedDuration, Timestamp};

use super::Line;

/// Each round of requests divides the remaining time into this many parts.
const PARTS: i32 = 4;
/// The precision of `sinceTime`.
const SECOND: SignedDuration = SignedDuration::from_secs(1);

/// The lines around the point from which the log has looked like `failure`, which are its last lines. `read` returns
/// some lines from a given time. The result is `None` until all that are needed have been read.
pub(super) fn find(
    failure: &[Line],
    started: Timestamp,
    read: impl Fn(Timestamp) -> Option<Vec<Line>>,
) -> Option<Vec<Line>> {
    let has_errors = failure.iter().any(|line| line.is_error);
    let shapes = BTreeSet::from_iter(failure.iter().filter(|line| line.is_error || !has_errors).map(Line::shape));
    let longest_gap = |lines: &[Line]| {
        let gaps = lines.split(|line| line.is_error || shapes.contains(&line.shape()));
        gaps.map(<[Line]>::len).max().unwrap_or_default()
    };
    let usual_gap = longest_gap(failure);
    let usual_pause = failure.windows(2).filter_map(|pair| Some(pair[1].at?.duration_since(pair[0].at?))).max()?;
    let is_failing = |since: Timestamp, lines: &[Line]| {
        let is_prompt = lines.first().is_some_and(|line| line.at < Some(since + usual_pause * 2 + SECOND));
        is_prompt && longest_gap(lines) <= 2 * usual_gap
    };

    let head = read(started)?;
    // Without words of error, only earlier successes show that the repeated lines are a failure.
    if !has_errors && head.iter().filter(|line| line.is_success).count() < 3 {
        return None;
    }
    let mut early = started;
    let mut late = failure.first()?.at?;
    let mut before = vec![head];
    let mut after = failure.to_vec();
    while late.duration_since(early) > SECOND && before.last()?.last()?.at < Some(late) {
        let step = SignedDuration::from_secs((late.duration_since(early) / PARTS).as_secs().max(1));
        let times = (1..PARTS).map(|part| early + step * part);
        let windows = Vec::from_iter(times.filter(|at| *at < late).map(|at| Some((at, read(at)?))));
        let mut windows = windows.into_iter().collect::<Option<Vec<_>>>()?;
        let failing =
            windows.split_off(windows.iter().rposition(|(at, it)| !is_failing(*at, it)).map_or(0, |at| at + 1));
        // A program that has always logged errors is not worth a search.
        if windows.is_empty() && before.len() == 1 && is_failing(started, &before[0]) {
            return before.pop();
        }
        (late, after) = failing.into_iter().next().unwrap_or((late, after));
        early = windows.last().map_or(early, |(at, _)| *at);
        before.extend(windows.into_iter().map(|(_, lines)| lines));
    }
    before.into_iter().rev().take(2).rev().chain([after]).reduce(join)
}

/// Appends the lines that are later than those it has.
pub(super) fn join(mut lines: Vec<Line>, later: Vec<Line>) -> Vec<Line> {
    let end = lines.last().and_then(|line| line.at);
    lines.extend(later.into_iter().filter(|line| line.at > end));
    lines
}
