//! Runs the tests that share a cluster. They find it in a static, so they need one process, unlike all other tests.

use std::{fs, process::Stdio};

use anyhow::ensure;

use super::{
    binaries::{self, Binary},
    tally::{self, Finished},
};
use crate::{build, netns, run::command};

/// A test binary, and its modules whose tests share a cluster.
pub(super) struct Group {
    binary: &'static str,
    modules: &'static [&'static str],
}

pub(super) const API_SERVER: Group = Group {
    binary: "trireme-apiserver::main",
    modules: &["deletion", "lists", "notation", "objects", "ownership", "rejections", "watches"],
};
pub(super) const E2E: Group = Group { binary: "trireme-tests::e2e", modules: &["pod_lifecycle", "volumes"] };

/// A cluster stops when no test holds it, so enough tests must run at once that they overlap.
const THREADS: usize = 9;
/// The limit for all tests of a group.
const TIMEOUT: &str = "20m";

impl Group {
    pub(super) fn includes(&self, binary: &Binary, test: &str) -> bool {
        binary.id() == self.binary && test.split_once("::").is_some_and(|(module, _)| self.modules.contains(&module))
    }

    /// A nextest filter for these tests.
    pub(super) fn filter(&self) -> String {
        format!("(binary_id({}) and test(/^({})::/))", self.binary, self.modules.join("|"))
    }

    /// Runs the tests in a network with no route out, and adds them to the tally.
    pub(super) fn run(&self) -> anyhow::Result<()> {
        let Some(binary) = binaries::all().iter().find(|binary| binary.id() == self.binary) else {
            anyhow::bail!("{} was not built", self.binary);
        };
        let mut tests = binary.tests()?;
        tests.retain(|test| self.includes(binary, test));
        // Without a name, the binary would run all of its tests.
        ensure!(!tests.is_empty(), "{} has no tests in {:?}", self.binary, self.modules);

        // A file, because a server that a failed test has left behind would hold a pipe open.
        let log = tempfile::NamedTempFile::new()?;
        let mut harness = command("timeout");
        super::environment::clean(&mut harness);
        harness.args(["--foreground", "--verbose", TIMEOUT]).arg(&binary.path);
        harness.arg(format!("--test-threads={THREADS}")).arg("--exact").args(&tests);
        harness.current_dir(&binary.directory).env("CARGO_MANIFEST_DIR", &binary.directory);
        harness.env("TRIREME_BIN", build::tested_binaries()).stdin(Stdio::null());
        harness.stdout(log.as_file().try_clone()?).stderr(log.as_file().try_clone()?);
        let status = netns::isolated(|| Ok(harness.status()?))?;

        let output = String::from_utf8_lossy(&fs::read(log)?).into_owned();
        let finished = finished_tests(&output);
        println!("{}: ran {} tests in one process", self.binary, finished.len());
        // The harness reports no durations.
        tally::add(finished.iter().map(|name| Finished {
            binary: binary.id(),
            name: (*name).to_owned(),
            seconds: 0.0,
        }));
        ensure!(status.success(), "{}: {status}\n{output}", self.binary);
        Ok(())
    }
}

/// The names of the tests that the harness reports as passed or failed.
fn finished_tests(output: &str) -> Vec<&str> {
    let results = output.lines().filter_map(|line| line.strip_prefix("test ")?.split_once(" ... "));
    results.filter(|(_, result)| ["ok", "FAILED"].contains(result)).map(|(name, _)| name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_tests_that_ended_are_counted() {
        let output = "running 4 tests\ntest a::b ... ok\ntest a::c has been running for over 60 seconds\n\
            test a::d ... FAILED\ntest a::e ... ignored, needs root\ntest result: FAILED. 1 passed\n";
        assert_eq!(finished_tests(output), ["a::b", "a::d"]);
    }
}
