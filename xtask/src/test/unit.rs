//! Runs each unit test in a process of its own, as nextest would, so that a newcomer needs no further tool. Only the
//! tests that share an API server run [`together`].

use std::{
    fs,
    process::Stdio,
    sync::atomic::{AtomicUsize, Ordering},
    thread,
    time::{Duration, Instant},
};

use anyhow::{bail, ensure};

use super::{
    binaries::{self, Binary},
    environment, in_parallel, slow,
    tally::{self, Finished},
    together,
};
use crate::{
    build, netns,
    run::{combine_errors, command},
};

/// The package whose integration tests need a system package.
const SYSTEM_PACKAGE: &str = "trireme-bus";
/// The other tests that need one, or root: a package, and the start of their names.
const SYSTEM_MODULES: [(&str, &str); 10] = [
    ("trireme-apiserver", "openapi::kubectl_"),
    ("trireme-kubelet", "tests::"),
    ("trireme-proxy", "tests::"),
    ("trireme-network", "tests::"),
    ("trireme-kubelet", "volumes::"),
    ("trireme-kubelet", "loopback::"),
    ("trireme-netlink", ""),
    ("trireme-machine", "host::"),
    ("trireme-machine", "images::repair::"),
    ("trireme-machine", "removal::tests::bind_mounts_"),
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

/// A nextest filter for the tests of the crates that this suite leaves to `system`.
pub(super) fn system_filter() -> String {
    let modules = SYSTEM_MODULES.map(|(package, start)| format!("(package({package}) and test(/^{start}/))"));
    format!("(package({SYSTEM_PACKAGE}) and kind(test)) or {}", modules.join(" or "))
}

pub(super) fn run() -> anyhow::Result<()> {
    combine_errors([together::API_SERVER.run(), run_matching(|test| !SIMULATIONS.contains(&test))])
}

pub(super) fn run_simulations() -> anyhow::Result<()> {
    run_matching(|test| SIMULATIONS.contains(&test))
}

fn run_matching(matches: impl Fn(&str) -> bool) -> anyhow::Result<()> {
    let mut tests = Vec::new();
    let mut skipped = 0;
    for binary in binaries::all() {
        let ignored = binary.ignored_tests()?;
        for name in binary.tests()?.into_iter().filter(|name| includes(binary, name) && matches(name)) {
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
        let result =
            if binary.is_integration { netns::isolated(|| run_test(binary, name)) } else { run_test(binary, name) };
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

/// Whether a test runs in a process of its own, needs no privileges, and is not slow.
fn includes(binary: &Binary, test: &str) -> bool {
    let package = binary.package.as_str();
    if binary.is_integration && (package == "trireme-tests" || package == SYSTEM_PACKAGE) {
        return false;
    }

    if together::API_SERVER.includes(binary, test) {
        return false;
    }

    let is_system = SYSTEM_MODULES.iter().any(|(name, start)| *name == package && test.starts_with(start));
    !is_system && !slow::TESTS.contains(&test)
}

fn run_test(binary: &Binary, test: &str) -> anyhow::Result<()> {
    // A file, because a server that a failed test has left behind would hold a pipe open.
    let log = tempfile::NamedTempFile::new()?;
    let mut harness = command("timeout");
    environment::clean(&mut harness);
    harness.args(["--foreground", "--verbose", TIMEOUT]).arg(&binary.path).args(["--exact", "--nocapture", test]);
    harness.current_dir(&binary.directory).env("CARGO_MANIFEST_DIR", &binary.directory);
    harness.env("TRIREME_BIN", build::tested_binaries()).stdin(Stdio::null());

    let started = Instant::now();
    let status = harness.stdout(log.as_file().try_clone()?).stderr(log.as_file().try_clone()?).status()?;
    let duration = started.elapsed();
    tally::add([Finished { binary: binary.id(), name: test.to_owned(), seconds: duration.as_secs_f64() }]);

    let name = format!("{} {test}", binary.package);
    if duration > SLOW {
        println!("unit: {name} took {} s", duration.as_secs());
    }
    if !status.success() {
        println!("unit: {name} FAILED\n{}", String::from_utf8_lossy(&fs::read(log)?));
        bail!("{name}: {status}");
    }
    Ok(())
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
        assert!(!includes(&binary("bus#trireme-bus@0.1.4", "test", true).unwrap(), "a"));
        let kubelet = binary("kubelet#trireme-kubelet@0.1.4", "lib", true).unwrap();
        assert_eq!(
            ["tests::a", "volumes::a", "stats::volumes::a", "host::a"].map(|it| includes(&kubelet, it)),
            [false, false, true, true]
        );
        let api_server = binary("apiserver#trireme-apiserver@0.1.4", "test", true).unwrap();
        assert!(!includes(&api_server, "bad_input::long_lists_are_validated_quickly"));
    }
}
