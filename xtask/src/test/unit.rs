//! Runs each unit test in a process of its own, as nextest would, so that a newcomer needs no further tool.

use std::{
    cmp::Reverse,
    fs,
    path::{Path, PathBuf},
    process::Stdio,
    sync::{
        OnceLock,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use anyhow::{bail, ensure};
use serde_json::Value;

use super::{in_parallel, slow};
use crate::{
    build, netns,
    run::{combine_errors, command, output},
};

/// The packages whose integration tests need root or a system package.
const SYSTEM_PACKAGES: [&str; 4] = ["trireme-kubelet", "trireme-proxy", "trireme-network", "trireme-bus"];
/// The other tests that do: a package, and the start of their names.
const SYSTEM_MODULES: [(&str, &str); 6] = [
    ("trireme-apiserver", "openapi::kubectl_"),
    ("trireme-kubelet", "volumes::"),
    ("trireme-kubelet", "loopback::"),
    ("trireme-netlink", ""),
    ("trireme-machine", "host::"),
    ("trireme-machine", "images::repair::"),
];
/// Seeded tests that compute for minutes.
const SIMULATIONS: [&str; 5] = [
    "autoscaler::simulation::pools_settle_when_their_predictions_are_wrong",
    "autoscaler::simulation::random_workloads_settle",
    "leases::simulation::invariants_hold_for_every_seed",
    "reference::generated_faults_are_diagnosed",
    "reference::histories::generated_histories_are_diagnosed",
];
/// The limit for one test.
const TIMEOUT: &str = "20m";
/// A test that takes longer is listed.
const SLOW: Duration = Duration::from_secs(30);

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
    // The longest tests tend to be in these, and should start first.
    binaries.sort_by_key(|binary| Reverse((binary.is_integration, binary.path.metadata().map_or(0, |it| it.len()))));
    BINARIES.get_or_init(|| binaries);
}

pub(super) fn run() -> anyhow::Result<()> {
    run_matching(|test| !SIMULATIONS.contains(&test))
}

pub(super) fn run_simulations() -> anyhow::Result<()> {
    run_matching(|test| SIMULATIONS.contains(&test))
}

fn run_matching(matches: impl Fn(&str) -> bool) -> anyhow::Result<()> {
    let mut tests = Vec::new();
    let mut skipped = 0;
    for binary in BINARIES.get().into_iter().flatten() {
        let ignored = binary.list(&["--ignored"])?;
        for name in binary.list(&[])?.into_iter().filter(|name| matches(name)) {
            if ignored.contains(&name) {
                skipped += 1;
            } else {
                tests.push((binary, name));
            }
        }
    }
    ensure!(!tests.is_empty(), "no test was built");
    // Many of them wait for other processes.
    let threads = thread::available_parallelism().map_or(1, usize::from) + 2;
    let finished = AtomicUsize::new(0);
    let run = |_, (binary, name): &(&Binary, String)| {
        let result = if binary.is_integration { netns::isolated(|| binary.run(name)) } else { binary.run(name) };
        let count = finished.fetch_add(1, Ordering::Relaxed) + 1;
        if count.is_multiple_of(100) {
            println!("unit: {count} of {}", tests.len());
        }
        result
    };
    let results = netns::isolated(|| Ok(in_parallel(&tests, threads, run)))?;
    let failed = results.iter().filter(|result| result.is_err()).count();
    println!("unit: {} passed, {failed} failed, {skipped} skipped", tests.len() - failed);
    combine_errors(results)
}

struct Binary {
    package: String,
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

    fn list(&self, flags: &[&str]) -> anyhow::Result<Vec<String>> {
        let list = output(command(&self.path).args(["--list", "--format=terse"]).args(flags))?;
        let tests = list.lines().filter_map(|line| line.strip_suffix(": test"));
        Ok(tests.filter(|test| self.includes(test)).map(str::to_owned).collect())
    }

    fn run(&self, test: &str) -> anyhow::Result<()> {
        // A file, because a server that a failed test has left behind would hold a pipe open.
        let log = tempfile::NamedTempFile::new()?;
        let mut harness = command("timeout");
        harness.args(["--foreground", "--verbose", TIMEOUT]).arg(&self.path).args(["--exact", "--nocapture", test]);
        harness.current_dir(&self.directory).env("CARGO_MANIFEST_DIR", &self.directory);
        harness.env("TRIREME_BIN", build::tested_binaries()).stdin(Stdio::null());
        let started = Instant::now();
        let status = harness.stdout(log.as_file().try_clone()?).stderr(log.as_file().try_clone()?).status()?;
        let name = format!("{} {test}", self.package);
        if started.elapsed() > SLOW {
            println!("unit: {name} took {} s", started.elapsed().as_secs());
        }
        if !status.success() {
            println!("unit: {name} FAILED\n{}", String::from_utf8_lossy(&fs::read(log)?));
            bail!("{name}: {status}");
        }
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
