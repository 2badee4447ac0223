//! Unified diffs.
//!
//! Lines are matched as by Python's `difflib` and its Go port, whose output Kubernetes' clients see: the longest common
//! run first, and then recursively on both sides of it.

use std::collections::HashMap;
use std::ops::Range;

/// How many lines are shown around a change.
const CONTEXT_LINES: usize = 3;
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
    positions: HashMap<&'a str, Vec<usize>>,
}

/// Returns the hunks of the diff between two texts; empty if they are equal.
pub fn unified(old: &str, new: &str) -> String {
    let texts = Texts::new(old, new);
    let changes = texts.changes();
    let mut out = String::new();
    for hunk in changes.chunk_by(|previous, next| next.old.start - previous.old.end <= 2 * CONTEXT_LINES) {
        texts.write_hunk(hunk, &mut out);
    }
    out
}

impl<'a> Texts<'a> {
    fn new(old: &'a str, new: &'a str) -> Self {
        let new: Vec<&str> = new.lines().collect();
        let mut positions: HashMap<&str, Vec<usize>> = HashMap::new();
        for (at, line) in new.iter().enumerate() {
            positions.entry(*line).or_default().push(at);
        }
        if new.len() >= POPULAR_LINE_THRESHOLD {
            positions.retain(|_, positions| positions.len() <= new.len() / 100 + 1);
        }
        Self { old: old.lines().collect(), new, positions }
    }

    fn changes(&self) -> Vec<Change> {
        let (all_old, all_new) = (0..self.old.len(), 0..self.new.len());
        let mut runs = Vec::new();
        if self.old.len().max(self.new.len()) <= MAX_LINES {
            self.runs(all_old, all_new, &mut runs);
        } else {
            self.common_affixes(&mut runs);
        }
        runs.push(Run { old: self.old.len(), new: self.new.len(), length: 0 });
        let (mut old, mut new) = (0, 0);
        let gaps = runs.into_iter().map(|run| {
            let change = Change { old: old..run.old, new: new..run.new };
            (old, new) = (run.old + run.length, run.new + run.length);
            change
        });
        gaps.filter(|change| !change.old.is_empty() || !change.new.is_empty()).collect()
    }

    /// Collects the runs within these ranges, in order.
    fn runs(&self, old: Range<usize>, new: Range<usize>, runs: &mut Vec<Run>) {
        let run = self.longest_run(&old, &new);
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
    fn longest_run(&self, old: &Range<usize>, new: &Range<usize>) -> Run {
        let mut best = Run { old: old.start, new: new.start, length: 0 };
        // For each position in the new text, the length of the run that ends there and at the previous old line.
        let mut lengths: HashMap<usize, usize> = HashMap::new();
        for at in old.clone() {
            let positions = self.positions.get(self.old[at]).map_or(&[][..], Vec::as_slice);
            let positions = &positions[positions.partition_point(|position| *position < new.start)..];
            let mut next = HashMap::new();
            for position in positions.iter().copied().take_while(|position| *position < new.end) {
                let before = position.checked_sub(1).and_then(|before| lengths.get(&before));
                let length = before.copied().unwrap_or_default() + 1;
                next.insert(position, length);
                if length > best.length {
                    best = Run { old: at + 1 - length, new: position + 1 - length, length };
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
    fn common_affixes(&self, runs: &mut Vec<Run>) {
        let same = |pair: &(&&str, &&str)| pair.0 == pair.1;
        let prefix_len = self.old.iter().zip(&self.new).take_while(same).count();
        let rest = self.old.len().min(self.new.len()) - prefix_len;
        let suffix_len = self.old.iter().rev().zip(self.new.iter().rev()).take(rest).take_while(same).count();
        runs.push(Run { old: 0, new: 0, length: prefix_len });
        runs.push(Run { old: self.old.len() - suffix_len, new: self.new.len() - suffix_len, length: suffix_len });
    }

    fn write_hunk(&self, changes: &[Change], out: &mut String) {
        let (Some(first), Some(last)) = (changes.first(), changes.last()) else { return };
        let leading = CONTEXT_LINES.min(first.old.start).min(first.new.start);
        let trailing = CONTEXT_LINES.min(self.old.len() - last.old.end).min(self.new.len() - last.new.end);
        let old = first.old.start - leading..last.old.end + trailing;
        let new = first.new.start - leading..last.new.end + trailing;
        out.push_str(&format!("@@ -{} +{} @@\n", format_range(&old), format_range(&new)));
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
fn format_range(lines: &Range<usize>) -> String {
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
    fn hunks_match_difflib() {
        for (old, new, expected) in [
            ("a b c", "a b c", ""),
            ("a", "b", "@@ -1 +1 @@ -a +b"),
            ("a b", "a x b", "@@ -1,2 +1,3 @@ _a +x _b"),
            ("a b", "a c a b", "@@ -1,2 +1,4 @@ +a +c _a _b"),
            ("1 2 3 4 5 6 7 8 9", "1 2 3 4 x 6 7 8 9", "@@ -2,7 +2,7 @@ _2 _3 _4 -5 +x _6 _7 _8"),
            ("x 2 3 4 5 6 7 8 y", "1 2 3 4 5 6 7 8 9", "@@ -1,4 +1,4 @@ -x +1 _2 _3 _4 @@ -6,4 +6,4 @@ _6 _7 _8 -y +9"),
            ("x 2 3 4 5 6 7 y", "1 2 3 4 5 6 7 9", "@@ -1,8 +1,8 @@ -x +1 _2 _3 _4 _5 _6 _7 -y +9"),
        ] {
            let actual = unified(&lines(old), &lines(new));
            let actual: Vec<String> = actual
                .lines()
                .map(|line| line.strip_prefix(' ').map_or(line.to_owned(), |rest| format!("_{rest}")))
                .collect();
            assert_eq!(actual.join(" "), expected, "{old} and {new}");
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
