//! Runs upstream's test binaries.

use std::{
    fs,
    io::BufReader,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, bail};
use serde_json::Value;

use super::{kit::Kit, list::Test};
use crate::{paths, run::command, watchdog};

/// How much of a failure's message is shown.
const MAX_MESSAGE_CHARS: usize = 300;

/// How a test ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Passed,
    Failed,
    /// It skipped itself, or is disabled upstream.
    Skipped,
}

impl Outcome {
    pub(crate) const ALL: [Self; 3] = [Self::Passed, Self::Failed, Self::Skipped];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Passed => "passed",
            Self::Failed => "failed",
            Self::Skipped => "skipped",
        }
    }
}

/// The test binaries and the cluster that they run against.
pub(crate) struct Suite<'a> {
    pub(crate) kit: &'a Kit,
    /// The administrator's kubeconfig.
    pub(crate) kubeconfig: PathBuf,
    /// The number of nodes.
    pub(crate) nodes: u8,
}

impl Suite<'_> {
    /// Runs the tests in `processes` parallel processes, and then the serial ones. Returns the outcome of each
    /// that ran to its end. The log and the report go into `directory`, which must be empty or missing.
    ///
    /// # Errors
    /// The binaries exit without a report.
    pub(crate) fn run(
        &self,
        directory: &Path,
        tests: &[&Test],
        processes: u8,
    ) -> anyhow::Result<Vec<(String, Outcome)>> {
        fs::create_dir_all(directory).with_context(|| directory.display().to_string())?;
        let directory = directory.canonicalize().with_context(|| directory.display().to_string())?;
        let log = fs::File::create(directory.join("log")).with_context(|| directory.display().to_string())?;
        println!("conformance: {} tests; log: {}", tests.len(), directory.join("log").display());

        let mut ginkgo = command(self.kit.binary("ginkgo"));
        ginkgo.args(["--no-color", "--timeout=3h", "--json-report=report.json"]);
        ginkgo.arg(format!("--procs={processes}"));
        // kubectl would not find a new short name in a cached discovery document. With a file in its place, it caches none.
        let cache = directory.join("kubectl-cache");
        fs::create_dir(&cache).and_then(|()| fs::write(cache.join("discovery"), ""))?;
        ginkgo.env("KUBECACHEDIR", cache);
        // One argument for all tests would exceed the kernel's limit of 128 KiB.
        ginkgo.args(tests.iter().map(|test| format!("--focus={}$", regex_escape(&test.name))));
        ginkgo.arg("--output-dir").arg(&directory).arg(self.kit.binary("e2e.test")).arg("--");
        ginkgo.arg("--provider=skeleton").arg(format!("--kubeconfig={}", self.kubeconfig.display()));
        // One test copies this file into a Pod, so it must not be a link.
        let kubectl = paths::tool("kubectl").canonicalize().context("kubectl")?;
        ginkgo.arg(format!("--kubectl-path={}", kubectl.display()));
        ginkgo.arg(format!("--e2e-output-dir={}", directory.display()));
        // Without this the suite aborts if there are no nodes, and tests that need two skip themselves.
        ginkgo.arg(format!("--num-nodes={}", self.nodes));
        // The exit code shows only whether all passed. The report shows which did.
        let status = watchdog::status(ginkgo.stdout(log.try_clone()?).stderr(log))?;
        let report = directory.join("report.json");
        let Ok(file) = fs::File::open(&report) else {
            bail!("ginkgo wrote no report ({status}); see {}", directory.join("log").display());
        };
        let report: Value = serde_json::from_reader(BufReader::new(file)).context("report.json")?;
        let mut outcomes = Vec::new();
        for (name, outcome, reason) in results(&report) {
            if outcome == Outcome::Failed {
                println!("failed: {name}\n    {reason}");
            }
            if tests.iter().any(|test| test.name == name) {
                outcomes.push((name, outcome));
            }
        }
        Ok(outcomes)
    }
}

fn regex_escape(name: &str) -> String {
    name.chars().flat_map(|c| (!c.is_alphanumeric() && c.is_ascii()).then_some('\\').into_iter().chain([c])).collect()
}

/// The result of each test that ran, with the start of its failure message. A failed setup step is listed by its type.
fn results(report: &Value) -> Vec<(String, Outcome, String)> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let mut results = Vec::new();
    let suites = report.as_array().into_iter().flatten();
    for spec in suites.filter_map(|suite| suite["SpecReports"].as_array()).flatten() {
        let containers = spec["ContainerHierarchyTexts"].as_array();
        let mut name: Vec<String> = containers.into_iter().flatten().map(text).collect();
        name.push(text(&spec["LeafNodeText"]));
        let is_test = spec["LeafNodeType"] == "It";
        let name = if is_test { name.join(" ") } else { text(&spec["LeafNodeType"]) };
        match spec["State"].as_str() {
            Some("passed") if is_test => results.push((name, Outcome::Passed, String::new())),
            // A test that was not selected, or whose suite failed to start, is "skipped" too, but without an attempt.
            Some("skipped") if is_test && spec["NumAttempts"].as_u64() > Some(0) => {
                results.push((name, Outcome::Skipped, String::new()));
            }
            Some("pending") => results.push((name, Outcome::Skipped, String::new())),
            Some("passed" | "skipped" | "interrupted") | None => {}
            Some(state) => {
                let message = text(&spec["Failure"]["Message"]);
                let message: String =
                    message.split_whitespace().collect::<Vec<_>>().join(" ").chars().take(MAX_MESSAGE_CHARS).collect();
                results.push((name, Outcome::Failed, format!("{state}: {message}")));
            }
        }
    }
    results
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The format is that of ginkgo v2's `types.Report` and `types.SpecReport`.
    #[test]
    fn parses_a_report() {
        let spec = |kind: &str, leaf: &str, state: &str| {
            json!({
                "ContainerHierarchyTexts": ["[sig-cli] Kubectl", "client"], "LeafNodeType": kind, "LeafNodeText": leaf,
                "State": state, "Failure": {"Message": "expected\n  a Pod"},
                "NumAttempts": u8::from(!leaf.contains("left out")),
            })
        };
        let report = json!([{"SpecReports": [
            spec("SynchronizedBeforeSuite", "", "passed"),
            spec("It", "works [Conformance]", "passed"),
            spec("It", "is left out [Conformance]", "skipped"),
            spec("It", "skips itself", "skipped"),
            spec("It", "gets a signal", "interrupted"),
            spec("It", "fails [Conformance]", "timedout"),
            spec("SynchronizedAfterSuite", "", "failed"),
        ]}]);
        let reason = |state: &str| format!("{state}: expected a Pod");
        assert_eq!(
            results(&report),
            [
                ("[sig-cli] Kubectl client works [Conformance]".to_owned(), Outcome::Passed, String::new()),
                ("[sig-cli] Kubectl client skips itself".to_owned(), Outcome::Skipped, String::new()),
                ("[sig-cli] Kubectl client fails [Conformance]".to_owned(), Outcome::Failed, reason("timedout")),
                ("SynchronizedAfterSuite".to_owned(), Outcome::Failed, reason("failed")),
            ]
        );
    }
}
