//! Compares a command's output with the one that a page shows.

use anyhow::ensure;
use regex::Regex;

/// The parts of any page's output that differ between runs.
pub(crate) const VARIABLE: &str = r"(?x)
    \d{4}-\d\d-\d\dT[\d:.]+Z | \([^()]+\ ago\) | \b[\d.]+\ (s|ms|µs)\b    # times
    | █+ | \b[0-9a-f]{32}\b | \brevision\ \d+                             # a trace's bars and ID, and revisions
    | \bweb-[-\w…]+ | \bnode-\d | \b127\.0\.0\.1:\d+                      # generated names and ports
    | \b\d+\ \S+_[-0-9a-f]{36}                                            # a worker and its number of shards
";

/// Requires the expected lines in their order. `…` matches any text. The amount of white space is ignored, and so are
/// the matches of `variable`.
pub(crate) fn compare(expected: &str, actual: &str, variable: &Regex) -> anyhow::Result<()> {
    let mut lines = actual.lines().map(|line| normalize(line, variable));

    for line in expected.lines().filter(|line| !matches!(line.trim(), "" | "…")) {
        let parts = Vec::from_iter(line.split('…').map(|part| regex::escape(&normalize(part, variable))));
        let pattern = Regex::new(&format!("^{}$", parts.join(".*")))?;
        ensure!(lines.any(|actual| pattern.is_match(&actual)), "no line like {line:?} in:\n{actual}");
    }

    Ok(())
}

fn normalize(text: &str, variable: &Regex) -> String {
    Vec::from_iter(variable.replace_all(text, "#").split_whitespace()).join(" ")
}
