//! Unified diffs.
//!
//! Lines are matched as by Python's `difflib` and its Go port, whose output Kubernetes' clients see: the longest common run
//! first, and then recursively on both sides of it.

use std::collections::HashMap;
use std::ops::Range;

/// How many lines are shown around a change.
const CONTEXT: usize = 3;
/// In texts of at least this many lines, a line that makes up more than 1% of them cannot start a run.
const POPULAR_LINE_THRESHOLD: usize = 200;
/// Longer texts are reported as one change, from the first differing line to the last.
const MAX_LINES: usize = 3_000;

/// A run of lines that both texts have.
struct Run {
    old: usize,
    new: usize,
    length: usize,
}

/// A range of replaced lines.
#[derive(Debug, Clone, PartialEq)]
struct Change {
    old: Range<usize>,
    new: Range<usize>,
}

struct Texts<'a> {
    old: Vec<&'a str>,
    new: Vec<&'a str>,
    /// The positions of each line in the new text.
    places: HashMap<&'a str, Vec<usize>>,
}

/// Returns the hunks of the diff between two texts; empty if they are equal.
pub fn unified(old: &str, new: &str) -> String {
    let texts = Texts::new(old, new);
    let changes = texts.changes();
    let mut out = String::new();
    for hunk in changes.chunk_by(|before, next| next.old.start - before.old.end <= 2 * CONTEXT) {
        texts.hunk(hunk, &mut out);
    }
    out
}

impl<'a> Texts<'a> {
    fn new(old: &'a str, new: &'a str) -> Self {
        let new: Vec<&str> = new.lines().collect();
        let mut places: HashMap<&str, Vec<usize>> = HashMap::new();
        for (at, line) in new.iter().enumerate() {
            places.entry(*line).or_default().push(at);
        }
        if new.len() >= POPULAR_LINE_THRESHOLD {
            places.retain(|_, places| places.len() <= new.len() / 100 + 1);
        }
        Self { old: old.lines().collect(), new, places }
    }

    fn changes(&self) -> Vec<Change> {
        let (all_old, all_new) = (0..self.old.len(), 0..self.new.len());
        let mut runs = Vec::new();
        if self.old.len().max(self.new.len()) <= MAX_LINES {
            self.runs(all_old, all_new, &mut runs);
        } else {
            self.ends(&mut runs);
        }
        runs.push(Run { old: self.old.len(), new: self.new.len(), length: 0 });
        let (mut old, mut new) = (0, 0);
        let between = runs.into_iter().map(|run| {
            let change = Change { old: old..run.old, new: new..run.new };
            (old, new) = (run.old + run.length, run.new + run.length);
            change
        });
        between.filter(|change| !change.old.is_empty() || !change.new.is_empty()).collect()
    }

    /// Collects the runs within these ranges, in order.
    fn runs(&self, old: Range<usize>, new: Range<usize>, runs: &mut Vec<Run>) {
        let run = self.longest(&old, &new);
        if run.length == 0 {
            return;
        }
        let (old_end, new_end) = (run.old + run.length, run.new + run.length);
        if old.start < run.old && new.start < run.new {
            self.runs(old.start..run.old, new.start..run.new, runs);
        }
        runs.push(run);
        if old_end < old.end && new_end < new.end {
            self.runs(old_end..old.end, new_end..new.end, runs);
        }
    }

    /// The longest run; the first one on a tie.
    fn longest(&self, old: &Range<usize>, new: &Range<usize>) -> Run {
        let mut best = Run { old: old.start, new: new.start, length: 0 };
        // For each position in the new text, the length of the run that ends there and at the previous old line.
        let mut lengths: HashMap<usize, usize> = HashMap::new();
        for at in old.clone() {
            let places = self.places.get(self.old[at]).map_or(&[][..], Vec::as_slice);
            let places = &places[places.partition_point(|place| *place < new.start)..];
            let mut next = HashMap::new();
            for place in places.iter().copied().take_while(|place| *place < new.end) {
                let before = place.checked_sub(1).and_then(|before| lengths.get(&before));
                let length = before.copied().unwrap_or_default() + 1;
                next.insert(place, length);
                if length > best.length {
                    best = Run { old: at + 1 - length, new: place + 1 - length, length };
                }
            }
            lengths = next;
        }
        // Popular lines cannot start a run, but can extend one.
        while best.old > old.start && best.new > new.start && self.old[best.old - 1] == self.new[best.new - 1] {
            best = Run { old: best.old - 1, new: best.new - 1, length: best.length + 1 };
        }
        while best.old + best.length < old.end
            && best.new + best.length < new.end
            && self.old[best.old + best.length] == self.new[best.new + best.length]
        {
            best.length += 1;
        }
        best
    }

    /// Adds the common prefix and suffix as runs.
    fn ends(&self, runs: &mut Vec<Run>) {
        let same = |pair: &(&&str, &&str)| pair.0 == pair.1;
        let first = self.old.iter().zip(&self.new).take_while(same).count();
        let rest = self.old.len().min(self.new.len()) - first;
        let last = self.old.iter().rev().zip(self.new.iter().rev()).take(rest).take_while(same).count();
        runs.push(Run { old: 0, new: 0, length: first });
        runs.push(Run { old: self.old.len() - last, new: self.new.len() - last, length: last });
    }

    fn hunk(&self, changes: &[Change], out: &mut String) {
        let (Some(first), Some(last)) = (changes.first(), changes.last()) else { return };
        let before = CONTEXT.min(first.old.start).min(first.new.start);
        let behind = CONTEXT.min(self.old.len() - last.old.end).min(self.new.len() - last.new.end);
        let old = first.old.start - before..last.old.end + behind;
        let new = first.new.start - before..last.new.end + behind;
        out.push_str(&format!("@@ -{} +{} @@\n", place(&old), place(&new)));
        let mut emit = |sign: char, lines: &[&str]| {
            for line in lines {
                out.push(sign);
                out.push_str(line);
                out.push('\n');
            }
        };
        let mut emitted = old.start;
        for change in changes {
            emit(' ', &self.old[emitted..change.old.start]);
            emit('-', &self.old[change.old.clone()]);
            emit('+', &self.new[change.new.clone()]);
            emitted = change.old.end;
        }
        emit(' ', &self.old[emitted..old.end]);
    }
}

/// Formats the first line, counted from 1, and the line count. An empty range names the line before it.
fn place(lines: &Range<usize>) -> String {
    match lines.len() {
        0 => format!("{},0", lines.start),
        1 => (lines.start + 1).to_string(),
        count => format!("{},{count}", lines.start + 1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(text: &str) -> String {
        text.split(' ').map(|line| format!("{line}\n")).collect()
    }

    /// The expected output is from Python's `difflib.unified_diff`.
    #[test]
    fn hunks_are_those_of_difflib() {
        for (old, new, emitted) in [
            ("a b c", "a b c", ""),
            ("a", "b", "@@ -1 +1 @@ -a +b"),
            ("a b", "a x b", "@@ -1,2 +1,3 @@ _a +x _b"),
            ("a b", "a c a b", "@@ -1,2 +1,4 @@ +a +c _a _b"),
            ("1 2 3 4 5 6 7 8 9", "1 2 3 4 x 6 7 8 9", "@@ -2,7 +2,7 @@ _2 _3 _4 -5 +x _6 _7 _8"),
            ("x 2 3 4 5 6 7 8 y", "1 2 3 4 5 6 7 8 9", "@@ -1,4 +1,4 @@ -x +1 _2 _3 _4 @@ -6,4 +6,4 @@ _6 _7 _8 -y +9"),
            ("x 2 3 4 5 6 7 y", "1 2 3 4 5 6 7 9", "@@ -1,8 +1,8 @@ -x +1 _2 _3 _4 _5 _6 _7 -y +9"),
        ] {
            let shown = unified(&lines(old), &lines(new));
            let shown: Vec<String> = shown
                .lines()
                .map(|line| line.strip_prefix(' ').map_or(line.to_owned(), |rest| format!("_{rest}")))
                .collect();
            assert_eq!(shown.join(" "), emitted, "{old} and {new}");
        }
    }

    #[test]
    fn long_texts_are_compared_in_bounded_time() {
        let text = |changed: usize| -> String {
            (0..MAX_LINES + 1).map(|at| if at == changed { "x\n" } else { "same\n" }).collect()
        };
        assert!(unified(&text(5), &text(9)).starts_with("@@ -3,11 +3,11 @@\n same\n"));
    }
}
