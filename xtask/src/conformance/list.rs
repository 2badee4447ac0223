//! The conformance tests by name.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    fs,
};

use anyhow::Context as _;

use crate::paths;

/// The maximum duration of a quick test on upstream Kubernetes, in seconds.
const MAX_QUICK_SECONDS: f64 = 30.0;

/// A row of `tests/conformance/tests.tsv`.
#[derive(Debug)]
pub(crate) struct Test {
    /// The full name, including its tags.
    pub(crate) name: String,
    /// Its duration on upstream Kubernetes, if that was measured.
    pub(crate) seconds: Option<f64>,
    /// Its requirements: `nodes`, and optional node features.
    needs: Vec<String>,
}

impl Test {
    /// A test of which only the name is known. It is assumed to need nodes.
    pub(crate) fn named(name: &str) -> Self {
        Self { name: name.to_owned(), seconds: None, needs: vec!["nodes".to_owned()] }
    }

    fn parse(line: &str) -> Option<Self> {
        let (seconds, rest) = line.split_once('\t')?;
        let (needs, name) = rest.split_once('\t')?;
        let needs = needs.split(',').filter(|need| *need != "-").map(str::to_owned).collect();
        Some(Self { name: name.to_owned(), seconds: Some(seconds.parse().ok()?), needs })
    }

    /// Its SIG, such as `sig-cli`.
    pub(crate) fn group(&self) -> &str {
        self.name.strip_prefix('[').and_then(|rest| rest.split_once(']')).map_or("", |(group, _)| group)
    }

    /// Whether its name contains one of these texts, if there are any.
    pub(crate) fn matches(&self, filters: &[String]) -> bool {
        filters.is_empty() || filters.iter().any(|text| self.name.contains(text))
    }

    pub(crate) fn needs(&self, requirement: &str) -> bool {
        self.needs.iter().any(|need| need == requirement)
    }

    /// Whether CI runs it: it needs only the API, can run in parallel, and takes seconds.
    pub(crate) fn is_quick(&self) -> bool {
        self.needs.is_empty() && self.seconds.is_some_and(|seconds| seconds <= MAX_QUICK_SECONDS) && !self.is_serial()
    }

    /// Whether it needs the cluster to itself.
    pub(crate) fn is_serial(&self) -> bool {
        self.name.contains("[Serial]")
    }

    /// The optional features that it needs.
    fn features(&self) -> Option<String> {
        let features: Vec<&str> = self.needs.iter().map(String::as_str).filter(|need| *need != "nodes").collect();
        (!features.is_empty()).then(|| features.join(", "))
    }
}

/// Every conformance test of the Kubernetes release that Trireme targets.
pub(crate) fn all() -> anyhow::Result<Vec<Test>> {
    let file = paths::root().join("tests/conformance/tests.tsv");
    let text = fs::read_to_string(&file).with_context(|| file.display().to_string())?;
    let parse = |line: &str| Test::parse(line).with_context(|| format!("{}: {line}", file.display()));
    text.lines().skip(1).map(parse).collect()
}

/// The tests named in `tests/conformance/NAME.txt`.
pub(crate) fn from_file(name: &str) -> anyhow::Result<Vec<Test>> {
    let file = paths::root().join(format!("tests/conformance/{name}.txt"));
    let text = fs::read_to_string(&file).with_context(|| file.display().to_string())?;
    Ok(text.lines().map(Test::named).collect())
}

/// Lists the tests that did not pass, and the pass count of each group.
pub(crate) fn table(tests: &[&Test], passed: &BTreeSet<String>) -> String {
    let mut groups: BTreeMap<&str, (usize, usize)> = BTreeMap::new();
    let mut text = String::new();
    for test in tests {
        let (pass_count, total) = groups.entry(test.group()).or_default();
        *total += 1;
        if passed.contains(&test.name) {
            *pass_count += 1;
        } else {
            let reason = test.features().map(|features| format!(" (needs {features})")).unwrap_or_default();
            let _infallible = writeln!(text, "not passed{reason}: {}", test.name);
        }
    }
    for (group, (pass_count, total)) in groups {
        let _infallible = writeln!(text, "{group:24} {pass_count:4} of {total:3}");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_is_complete() {
        let all = all().unwrap();
        assert_eq!(all.len(), 462, "conformance tests of Kubernetes 1.37.2");
        assert!(all.iter().all(|test| test.group().starts_with("sig-") && test.name.contains("[Conformance]")));
        let quick: Vec<&Test> = all.iter().filter(|test| test.is_quick()).collect();
        assert!(from_file("sample").unwrap().iter().all(|sample| all.iter().any(|test| test.name == sample.name)));
        assert!(quick.len() > 100 && quick.iter().all(|test| test.features().is_none()), "{}", quick.len());
    }

    #[test]
    fn the_table_lists_failures_with_reasons() {
        let lines =
            ["2\tnodes,job\t[sig-apps] Job runs [Conformance]", "0.5\t-\t[sig-cli] Kubectl works [Conformance]"];
        let tests = lines.map(|line| Test::parse(line).unwrap());
        let table = table(&tests.iter().collect::<Vec<_>>(), &BTreeSet::from([tests[1].name.clone()]));
        assert_eq!(table.lines().next(), Some("not passed (needs job): [sig-apps] Job runs [Conformance]"));
        assert!(table.contains("sig-apps                    0 of   1\n"), "{table}");
        assert!(table.contains("sig-cli                     1 of   1\n"), "{table}");
    }
}
