//! Counts the Rust tests that this command has run, and finds the slowest ones.

use std::sync::{Mutex, PoisonError};

use super::binaries;

const SLOWEST_COUNT: usize = 20;
/// The binaries that the summary counts separately, and what it calls their tests.
const GROUPS: [(&str, &str); 2] = [("trireme-tests::e2e", "end-to-end"), ("trireme-tests::compose", "Compose")];

static FINISHED: Mutex<Vec<Finished>> = Mutex::new(Vec::new());

/// A test that has passed or failed.
#[derive(Debug, PartialEq)]
pub(super) struct Finished {
    /// The [ID](binaries::Binary::id) of its binary.
    pub(super) binary: String,
    pub(super) name: String,
    pub(super) seconds: f64,
}

/// How many tests a binary has.
struct Built {
    binary: String,
    count: usize,
}

pub(super) fn add(tests: impl IntoIterator<Item = Finished>) {
    FINISHED.lock().unwrap_or_else(PoisonError::into_inner).extend(tests);
}

/// The tests in one of nextest's JUnit reports, which lists no test that was skipped.
pub(super) fn parse_junit(report: &str) -> Vec<Finished> {
    report.split("<testcase").skip(1).filter_map(parse_case).collect()
}

fn parse_case(element: &str) -> Option<Finished> {
    Some(Finished {
        binary: attribute(element, "classname")?.to_owned(),
        name: attribute(element, "name")?.to_owned(),
        seconds: attribute(element, "time")?.parse().ok()?,
    })
}

fn attribute<'a>(element: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = element.split_once(&format!(" {name}=\""))?;
    rest.split('"').next()
}

/// Lists the slowest tests so far.
pub(super) fn slowest() -> String {
    format_slowest(&FINISHED.lock().unwrap_or_else(PoisonError::into_inner))
}

fn format_slowest(finished: &[Finished]) -> String {
    if finished.is_empty() {
        return String::new();
    }

    let mut tests = Vec::from_iter(finished);
    tests.sort_by(|a, b| b.seconds.total_cmp(&a.seconds));
    let lines = tests.iter().take(SLOWEST_COUNT).map(|test| format!("{:5.0} s  {}\n", test.seconds, test.name));
    format!("\nThe slowest tests:\n{}", String::from_iter(lines))
}

/// Says how many tests ran of those that were built, among which are the ignored and the slow ones.
pub(super) fn counts() -> anyhow::Result<String> {
    let mut built = Vec::new();
    for binary in binaries::all() {
        built.push(Built { binary: binary.id(), count: binary.tests()?.len() });
    }
    Ok(format_counts(&FINISHED.lock().unwrap_or_else(PoisonError::into_inner), &built))
}

fn format_counts(finished: &[Finished], built: &[Built]) -> String {
    if built.is_empty() {
        return String::new();
    }

    let total: usize = built.iter().map(|binary| binary.count).sum();
    let mut text = format!("Ran {} of {total} Rust tests.\n", finished.len());
    for (id, title) in GROUPS {
        let ran = finished.iter().filter(|test| test.binary == id).count();
        text += &match built.iter().find(|built| built.binary == id) {
            Some(built) => format!("  {title} tests: {ran} of {}\n", built.count),
            None => format!("  {title} tests: not built, and not counted\n"),
        };
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    const REPORT: &str = r#"<testsuite name="s" time="99">
        <testcase name="a::quick" classname="trireme-store" time="1.2"/>
        <testcase name="a::slow" classname="trireme-tests::e2e" timestamp="2026" time="61.0"></testcase></testsuite>"#;

    #[test]
    fn the_slowest_test_comes_first() {
        assert_eq!(format_slowest(&parse_junit(REPORT)), "\nThe slowest tests:\n   61 s  a::slow\n    1 s  a::quick\n");
        assert_eq!(format_slowest(&[]), "");
    }

    #[test]
    fn the_tests_that_did_not_run_count_too() {
        let built = [("trireme-store::main", 5), ("trireme-tests::e2e", 3)];
        let built = built.map(|(binary, count)| Built { binary: binary.to_owned(), count });
        assert_eq!(
            format_counts(&parse_junit(REPORT), &built),
            "Ran 2 of 8 Rust tests.\n  end-to-end tests: 1 of 3\n  Compose tests: not built, and not counted\n"
        );
    }
}
