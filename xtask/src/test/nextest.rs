//! Which Rust tests belong to which suite, as nextest filter expressions.

use std::process::Command;

use crate::{
    build, docker, netns, paths,
    run::{cargo, command, run},
    tools::Tool,
};

pub(super) const E2E: &str = "package(trireme-tests)";
pub(super) const DROP_IN: &str = "package(trireme-tests) and test(/^drop_in::/)";
const COMPOSE: &str = "package(trireme-tests) and binary(compose)";
/// Crate tests that need root or a system package.
pub(super) const SYSTEM: &str = "(kind(test) and package(/^trireme-(kubelet|proxy|network|bus)$/)) \
    or (package(trireme-kubelet) and test(/^volumes::/)) \
    or (package(trireme-cli) and test(/^(cgroup|host)::/))";
/// The packages whose ignored tests read `$TRIREME_GOLDEN`.
pub(super) const UPSTREAM: &str = "package(trireme-kinds) or package(trireme-apiserver)";
/// The module whose ignored tests need a cgroup v2 mount.
pub(super) const CGROUP_V2: &str = "package(trireme-cli) and test(/^node::machine::/)";
/// Tests that take minutes each. They are left out of their own suites, to keep CI short.
pub(super) const SLOW: &str = "(test(=bad_input::long_lists_are_validated_quickly) \
    or test(=trace::a_hop_that_drops_the_cause_is_detected) \
    or test(=faults::acknowledged_writes_survive_killing_any_container) \
    or test(=backup::a_backup_is_restored_into_new_volumes) \
    or test(=helm_chart::a_hosted_cluster_loses_nothing_in_scaling_upgrade_and_rollback) \
    or test(=helm_chart::machines_join_a_hosted_cluster) \
    or test(=join::joined_machines_survive_certificate_rotation) \
    or test(=overload::starting_200_pods_at_once_loses_no_lease_and_fails_no_request) \
    or test(=slow_store::rollouts_continue_with_a_slow_store_and_frozen_workers) \
    or test(=restart::down_and_up_keeps_everything))";

const RUN_ARGS: [&str; 6] = ["nextest", "run", "--locked", "--workspace", "--no-fail-fast", "--no-tests=fail"];

/// Installs nextest, and downloads the crates that its `cargo metadata` call reads: tests run without a network.
pub(super) fn prepare() -> anyhow::Result<()> {
    netns::prepare()?;
    Tool::NEXTEST.ensure()?;
    run(cargo().args(["fetch", "--quiet", "--locked"]))
}

/// A command that runs the tests matching `filter`.
pub(super) fn select(filter: &str) -> Command {
    let mut nextest = command(paths::tool("cargo-nextest"));
    nextest.args(RUN_ARGS).args(["-E", filter]).env("TRIREME_BIN", build::TEST_PROFILE.directory());
    // Tests run in their package's directory, so the path must be absolute.
    nextest.envs(paths::upstream_files().map(|directory| ("TRIREME_GOLDEN", directory)));
    nextest
}

/// A command that runs the `#[ignore]`d tests matching `filter`.
pub(super) fn select_ignored(filter: &str) -> Command {
    let mut nextest = select(filter);
    nextest.args(["--run-ignored", "only"]);
    nextest
}

/// Runs the Compose tests that match `filter` against a private Docker Engine, which has its own network namespace.
pub(super) fn compose(filter: &str, arguments: &[String]) -> anyhow::Result<()> {
    let engine = docker::start_engine_with_images()?;
    let mut nextest = engine.command(paths::tool("cargo-nextest"));
    nextest.args(RUN_ARGS).args(["--ignore-default-filter", "-E", &format!("{COMPOSE} and {filter}")]);
    nextest.env("TRIREME_BIN", build::TEST_PROFILE.directory());
    run(nextest.args(arguments))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A filter that names no test is not an error, so a renamed slow test would silently run in CI.
    #[test]
    fn every_slow_test_exists() {
        for filter in SLOW.split("test(=").skip(1) {
            let (module, name) = filter.split(')').next().and_then(|path| path.split_once("::")).unwrap();
            let exists = ["tests/e2e", "tests/compose", "services/apiserver/tests"].iter().any(|directory| {
                let source = std::fs::read_to_string(paths::root().join(format!("{directory}/{module}.rs")));
                source.is_ok_and(|source| source.contains(&format!("fn {name}(")))
            });
            assert!(exists, "there is no test {module}::{name}");
        }
    }
}
