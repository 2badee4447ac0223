//! Runs the unit tests with Rust's own harness. That needs no other tool, and the tests of a binary share what it
//! computes once, such as the schemas of the built-in kinds.

use std::{
    cmp::Reverse,
    fs,
    path::{Path, PathBuf},
    sync::OnceLock,
    thread,
    time::Instant,
};

use anyhow::{Context as _, ensure};
use serde_json::Value;

use super::{in_parallel, slow};
use crate::{
    build, netns,
    run::{combine_errors, command, output},
};

/// The packages whose integration tests need root or a system package.
const SYSTEM_PACKAGES: [&str; 4] = ["trireme-kubelet", "trireme-proxy", "trireme-network", "trireme-bus"];
/// The other tests that do: a package, and the start of their names.
const SYSTEM_MODULES: [(&str, &str); 5] = [
    ("trireme-kubelet", "volumes::"),
    ("trireme-kubelet", "loopback::"),
    ("trireme-netlink", ""),
    ("trireme-machine", "host::"),
    ("trireme-machine", "images::repair::"),
];
/// The limit for all tests of one binary.
const TIMEOUT: &str = "30m";

static BINARIES: OnceLock<Vec<Binary>> = OnceLock::new();

/// A nextest filter for the tests of the crates that this suite leaves to `system`.
pub(super) fn system_filter() -> String {
    let packages = SYSTEM_PACKAGES.map(|package| format!("(package({package}) and kind(test))"));
    let modules = SYSTEM_MODULES.map(|(package, start)| format!("(package({package}) and test(/^{start}/))"));
    [&packages[..], &modules].concat().join(" or ")
}

/// Remembers the test binaries that a build has reported. Runs do not call cargo, whose lock clippy may hold.
pub(super) fn remember_binaries(messages: &str) {
    let messages = messages.lines().filter_map(|line| serde_json::from_str(line).ok());
    let mut binaries = Vec::from_iter(messages.filter_map(|message| Binary::parse(&message)));
    binaries.sort_by_key(|binary| Reverse((binary.is_integration, binary.path.metadata().map_or(0, |it| it.len()))));
    BINARIES.get_or_init(|| binaries);
}

/// Runs two binaries at a time, so that the last test of one leaves no core idle.
pub(super) fn run() -> anyhow::Result<()> {
    let binaries = BINARIES.get().filter(|binaries| !binaries.is_empty()).context("no test binary was built")?;
    combine_errors(in_parallel(binaries, 2, |_, binary| netns::isolated(|| binary.run())))
}

struct Binary {
    package: String,
    target: String,
    is_integration: bool,
    path: PathBuf,
    directory: PathBuf,
}

impl Binary {
    fn parse(message: &Value) -> Option<Self> {
        let directory = Path::new(message["manifest_path"].as_str()?).parent()?;
        // An ID ends in `DIRECTORY#NAME@VERSION`, or in `NAME#VERSION` if the directory has the package's name.
        let (url, fragment) = message["package_id"].as_str()?.rsplit_once('#')?;
        let package = fragment.split_once('@').map(|(name, _)| name).or(url.rsplit('/').next())?;
        let binary = Self {
            package: package.to_owned(),
            target: message["target"]["name"].as_str()?.to_owned(),
            is_integration: message["target"]["kind"][0] == "test",
            path: message["executable"].as_str()?.into(),
            directory: directory.to_owned(),
        };
        let needs_root = binary.is_integration && (package == "trireme-tests" || SYSTEM_PACKAGES.contains(&package));
        (message["profile"]["test"] == true && !needs_root).then_some(binary)
    }

    fn includes(&self, test: &str) -> bool {
        let is_system =
            SYSTEM_MODULES.iter().any(|(package, start)| *package == self.package && test.starts_with(start));
        !is_system && !slow::TESTS.contains(&test)
    }

    fn run(&self) -> anyhow::Result<()> {
        let list = output(command(&self.path).args(["--list", "--format=terse"]))?;
        let tests = list.lines().filter_map(|line| line.strip_suffix(": test"));
        let tests = Vec::from_iter(tests.filter(|test| self.includes(test)));
        if tests.is_empty() {
            return Ok(());
        }
        let threads = thread::available_parallelism().map_or(1, usize::from) / 2 + 1;
        // A file, because a server that a failed test has left behind would hold a pipe open.
        let log = tempfile::NamedTempFile::new()?;
        let mut harness = command("timeout");
        harness.args(["--foreground", "--verbose", TIMEOUT]).arg(&self.path);
        harness.arg(format!("--test-threads={threads}")).arg("--exact").args(tests);
        harness.current_dir(&self.directory).env("CARGO_MANIFEST_DIR", &self.directory);
        harness.env("TRIREME_BIN", build::tested_binaries());
        let started = Instant::now();
        let status = harness.stdout(log.as_file().try_clone()?).stderr(log.as_file().try_clone()?).status()?;

        let name =
            if self.is_integration { format!("{} --test {}", self.package, self.target) } else { self.package.clone() };
        let log = String::from_utf8_lossy(&fs::read(log)?).into_owned();
        let is_shown = |line: &&str| match status.success() {
            true => line.starts_with("test result: ") || line.contains(" has been running for "),
            false => !line.ends_with(" ... ok"),
        };
        println!("unit: {name}\n{}", Vec::from_iter(log.lines().filter(is_shown)).join("\n"));
        ensure!(status.success(), "{name}: {status} after {} s", started.elapsed().as_secs());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn binary(id: &str, kind: &str, is_test: bool) -> Option<Binary> {
        Binary::parse(&json!({
            "package_id": format!("path+file:///src/{id}"), "manifest_path": "/src/a/Cargo.toml", "executable": "/a",
            "target": {"name": "main", "kind": [kind]}, "profile": {"test": is_test},
        }))
    }

    #[test]
    fn only_the_tests_of_other_suites_are_left_out() {
        assert_eq!(binary("xtask#0.1.4", "bin", true).unwrap().package, "xtask");
        assert!(binary("xtask#0.1.4", "bin", false).is_none());
        assert!(binary("kubelet#trireme-kubelet@0.1.4", "test", true).is_none());
        let kubelet = binary("kubelet#trireme-kubelet@0.1.4", "lib", true).unwrap();
        assert_eq!(["volumes::a", "stats::volumes::a", "host::a"].map(|it| kubelet.includes(it)), [false, true, true]);
        let api_server = binary("apiserver#trireme-apiserver@0.1.4", "test", true).unwrap();
        assert!(!api_server.includes("bad_input::long_lists_are_validated_quickly"));
    }
}
