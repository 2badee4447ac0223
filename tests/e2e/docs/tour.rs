//! Checks the tour of the source in `ARCHITECTURE.md`: its links against the tree, and its spans against a real trace.

use anyhow::{Context as _, ensure};
use regex::Regex;
use trireme_testkit::Span;

use super::root;

/// One row of the tour's tables.
struct Stop {
    /// The function that the link's text names.
    function: String,
    /// The link's target, relative to `docs/`.
    file: String,
    spans: Vec<String>,
}

#[test]
fn each_link_of_the_tour_leads_to_its_function() -> anyhow::Result<()> {
    for stop in stops()? {
        let definition = Regex::new(&format!(r"\bfn {}[(<]", stop.function))?;
        ensure!(definition.is_match(&stop.source()?), "{} has no function {}", stop.file, stop.function);
    }
    Ok(())
}

/// Checks that the trace of the example's apply, in full detail, has every span that the tour names.
pub(crate) fn check_spans(trace: &[Span]) -> anyhow::Result<()> {
    for stop in stops()? {
        for name in &stop.spans {
            // The example has no load balancer, so the cloud-controller's span is looked up in its source.
            let exists = if stop.file.contains("/cloud-controller/") {
                stop.source()?.contains(&format!("{name:?}"))
            } else {
                trace.iter().any(|span| span.name == *name)
            };
            ensure!(exists, "ARCHITECTURE.md names the span {name:?} for {}, which does not exist", stop.file);
        }
    }
    Ok(())
}

impl Stop {
    /// Parses ``| [`Type::function`](FILE) | what it does | `span`, `span` |``.
    fn parse(row: &str) -> Option<Self> {
        let [_, link, _, spans, _] = Vec::from_iter(row.split('|'))[..] else { return None };
        let (item, file) = link.trim().strip_prefix("[`")?.strip_suffix(')')?.split_once("`](")?;

        Some(Self {
            function: item.rsplit("::").next()?.to_owned(),
            file: file.to_owned(),
            spans: spans.split('`').skip(1).step_by(2).map(str::to_owned).collect(),
        })
    }

    fn source(&self) -> anyhow::Result<String> {
        std::fs::read_to_string(root().join("docs").join(&self.file)).with_context(|| self.file.clone())
    }
}

/// The rows of all six steps. Each step must link some code and name a span.
fn stops() -> anyhow::Result<Vec<Stop>> {
    let page = std::fs::read_to_string(root().join("docs/ARCHITECTURE.md"))?;
    let (_, rest) = page.split_once("\n## The path of an apply\n").context("the page has no tour")?;
    let tour = rest.split("\n## ").next().unwrap_or(rest);

    let steps = Vec::from_iter(tour.split("\n### ").skip(1));
    ensure!(steps.len() == 6, "the tour has {} steps", steps.len());

    let mut stops = Vec::new();
    for step in steps {
        // The first two lines of a table are its header.
        let rows = step.lines().filter(|line| line.starts_with('|')).skip(2);
        let parsed = rows.map(|row| Stop::parse(row).with_context(|| format!("cannot parse the row {row}")));
        let of_step = parsed.collect::<anyhow::Result<Vec<_>>>()?;

        ensure!(of_step.iter().any(|stop| !stop.spans.is_empty()), "this step names no span:\n{step}");
        stops.extend(of_step);
    }
    Ok(stops)
}
