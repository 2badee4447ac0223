//! Separates a container's output from the prefixes of its log's lines, which would split a secret. No I/O.

use std::ops::Range;

/// A log whose lines may start with a timestamp, or with CRI's timestamp, stream and tag.
pub(super) struct LogLines {
    /// What the container wrote. CRI's partial lines are joined.
    pub(super) output: String,
    /// Where each line's text is in the output, and where it starts in the log.
    lines: Vec<(Range<usize>, usize)>,
}

impl LogLines {
    pub(super) fn new(log: &str) -> Self {
        let mut output = String::new();
        let mut lines = Vec::new();
        let mut end = 0;
        for line in log.split_inclusive('\n') {
            end += line.len();
            let (text, is_partial) = strip_prefix(line);
            let start = output.len();
            output.push_str(if is_partial { text.trim_end_matches('\n') } else { text });
            lines.push((start..output.len(), end - text.len()));
        }
        Self { output, lines }
    }

    /// The parts of the log that hold a range of the output, without their line breaks.
    pub(super) fn locate(&self, range: Range<usize>) -> impl Iterator<Item = Range<usize>> {
        let first = self.lines.partition_point(|(line, _)| line.end <= range.start);
        let lines = self.lines[first..].iter().take_while(move |(line, _)| line.start < range.end);
        let parts = lines.map(move |(line, offset)| {
            let start = range.start.max(line.start);
            let text = self.output[start..range.end.min(line.end)].trim_end_matches('\n');
            let start = offset + start - line.start;
            start..start + text.len()
        });
        parts.filter(|part| !part.is_empty())
    }
}

/// Returns a line's text, and whether the next line continues it.
fn strip_prefix(line: &str) -> (&str, bool) {
    let is_timestamp =
        |word: &str| word.starts_with(|c: char| c.is_ascii_digit()) && word.parse::<jiff::Timestamp>().is_ok();
    let Some((_, rest)) = line.split_once(' ').filter(|(word, _)| is_timestamp(word)) else { return (line, false) };
    let tagged = rest.strip_prefix("stdout ").or_else(|| rest.strip_prefix("stderr "));
    match tagged.and_then(|tagged| tagged.split_at_checked(2)) {
        Some((tag @ ("F " | "P "), text)) => (text, tag == "P "),
        _ => (rest, false),
    }
}
