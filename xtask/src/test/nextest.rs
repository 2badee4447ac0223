//! Which Rust tests belong to which suite, as nextest filter expressions.

use std::{fs, path::PathBuf, process::Command};

use crate::{
    build, docker, netns, paths,
    run::{cargo, command, output, run},
    tools::Tool,
};

pub(super) const E2E: &str = "package(trireme-tests)";
pub(super) const DROP_IN: &str = "package(trireme-tests) and test(/^drop_in::/)";
const COMPOSE: &str = "package(trireme-tests) and binary(compose)";
/// Crate tests that need root or a system package.
pub(super) const SYSTEM: &str = "(kind(test) and package(/^trireme-(kubelet|proxy|network|bus)$/)) \
    or (package(trireme-kubelet) and test(/^(volumes|loopback)::/)) \
    or package(trireme-netlink) \
    or (package(trireme-machine) and test(/^(host|images::repair)::/))";
/// The packages whose ignored tests read `$TRIREME_GOLDEN`.
pub(super) const UPSTREAM: &str = "package(trireme-kinds) or package(trireme-apiserver)";
/// The module whose ignored tests need a cgroup v2 mount.
pub(super) const CGROUP_V2: &str = "package(trireme-cli) and test(/^up::container::/)";
/// The module whose ignored tests need an earlier release's binary in `$TRIREME_PREVIOUS`.
pub(super) const UPGRADE: &str = "package(trireme-tests) and test(/^upgrade::/)";
/// The module whose ignored test needs an S3 server.
pub(super) const S3: &str = "package(trireme-tests) and test(/^backup_schedule::/)";
/// Tests that take minutes each. They are left out of their own suites, to keep CI short.
pub(super) const SLOW: &str = "(test(=bad_input::long_lists_are_validated_quickly) \
    or test(=addons::ingress::traefik_serves_an_ingress_and_an_http_route) \
    or test(=addons::ingress::the_compose_profiles_script_installs_the_same) \
    or test(=addons::tilt::tilt_builds_deploys_and_updates_an_application) \
    or test(=console::the_console_works_on_kubernetes) \
    or test(=dual_stack::an_ipv6_cluster_serves_only_that_family) \
    or test(=replacements::nodes_without_the_built_in_network_use_the_standard_directories) \
    or test(=test_clusters::exploring_finds_each_planted_bug_and_no_other) \
    or test(=tutorial::every_section_works_as_written) \
    or test(=trace::a_hop_that_drops_the_cause_is_detected) \
    or test(=trace_waits::each_delay_is_measured_within_a_tenth_or_a_second) \
    or test(=helm_chart::a_hosted_cluster_loses_nothing_in_scaling_upgrade_and_rollback) \
    or test(=helm_chart::machines_join_a_hosted_cluster) \
    or test(=careless::known_sequences_leave_one_real_cluster) \
    or test(=careless::no_sequence_breaks_real_machines) \
    or test(=high_availability::each_of_three_machines_can_be_lost_and_a_dead_one_removed) \
    or test(=high_availability::five_machines_survive_a_zone_and_recover_from_losing_two) \
    or test(=key_rotation::three_machines_keep_serving_and_resume_an_interrupted_rotation) \
    or test(=join::joined_machines_survive_certificate_rotation) \
    or test(=one_container::a_privileged_container_runs_pods_and_survives_restarts) \
    or test(=faults::acknowledged_writes_survive_killing_any_container) \
    or test(=load_balancer::scaling_down_deletes_the_node_and_moves_its_pods) \
    or test(=restart::down_and_up_keeps_everything) \
    or test(=scale::workers_and_nodes_scale) \
    or test(=metrics::prometheus::prometheus_scrapes_every_component) \
    or test(=overload::starting_200_pods_at_once_loses_no_lease_and_fails_no_request) \
    or test(=slow_store::rollouts_continue_with_a_slow_store_and_frozen_workers))";

/// The nextest profiles in `.config/nextest.toml`.
#[derive(Clone, Copy)]
pub(super) enum Profile {
    Default,
    Unit,
    System,
    E2e,
    Compose,
}

impl Profile {
    /// Its name, and how many tests run at once. Most of them wait for other processes, so that is more than one per
    /// core.
    fn settings(self) -> (&'static str, usize) {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        match self {
            Self::Default => ("default", 2),
            Self::Unit => ("unit", cores + 2),
            Self::System => ("system", 3),
            // Each cluster takes about 1 GiB.
            Self::E2e => ("e2e", (cores + 1).min(6)),
            Self::Compose => ("compose", 2),
        }
    }
}

/// Installs nextest, and downloads the crates that its `cargo metadata` call reads: tests run without a network.
pub(super) fn prepare() -> anyhow::Result<()> {
    netns::prepare()?;
    Tool::NEXTEST.ensure()?;
    run(cargo().args(["fetch", "--quiet", "--locked"]))
}

/// Records the built test binaries. Runs read this list and do not call cargo, whose lock clippy may hold.
pub(super) fn list_binaries() -> anyhow::Result<()> {
    let mut list = command(paths::tool("cargo-nextest"));
    list.args(["nextest", "list", "--locked", "--workspace", "--list-type=binaries-only", "--message-format=json"]);
    fs::create_dir_all(paths::target().join("nextest"))?;
    fs::write(metadata("binaries"), output(list.arg("--cargo-quiet"))?)?;
    Ok(fs::write(metadata("cargo"), output(cargo().args(["metadata", "--locked", "--format-version=1"]))?)?)
}

fn metadata(name: &str) -> PathBuf {
    paths::target().join(format!("nextest/{name}-metadata.json"))
}

/// A command that runs the tests matching `filter`, after [`list_binaries`].
pub(super) fn select(profile: Profile, filter: &str) -> Command {
    configure(command(paths::tool("cargo-nextest")), profile, filter)
}

/// A command that runs the `#[ignore]`d tests matching `filter`.
pub(super) fn select_ignored(filter: &str) -> Command {
    let mut nextest = select(Profile::Default, filter);
    nextest.args(["--run-ignored", "only"]);
    nextest
}

/// Runs the Compose tests that match `filter` against a private Docker Engine, which has its own network namespace.
pub(super) fn compose(filter: &str, arguments: &[String]) -> anyhow::Result<()> {
    let engine = docker::start_engine_with_images()?;
    let nextest = engine.command(paths::tool("cargo-nextest"));
    let mut nextest = configure(nextest, Profile::Compose, &format!("{COMPOSE} and {filter}"));
    run(nextest.arg("--ignore-default-filter").args(arguments))
}

fn configure(mut nextest: Command, profile: Profile, filter: &str) -> Command {
    let (profile, threads) = profile.settings();
    nextest.args(["nextest", "run", "--no-fail-fast", "--no-tests=fail", "-E", filter]);
    // As variables, so that the user's arguments override them.
    nextest.env("NEXTEST_PROFILE", profile).env("NEXTEST_TEST_THREADS", threads.to_string());
    nextest.arg("--binaries-metadata").arg(metadata("binaries")).arg("--cargo-metadata").arg(metadata("cargo"));
    // Several suites share the terminal.
    nextest.env("NEXTEST_HIDE_PROGRESS_BAR", "1").env("TRIREME_BIN", build::tested_binaries());
    // Tests run in their package's directory, so the path must be absolute.
    nextest.envs(paths::upstream_files().map(|directory| ("TRIREME_GOLDEN", directory)));
    nextest
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A filter that names no test is not an error, so a renamed slow test would silently run in CI.
    #[test]
    fn every_slow_test_exists() {
        for filter in SLOW.split("test(=").skip(1) {
            let (module, name) = filter.split(')').next().and_then(|path| path.rsplit_once("::")).unwrap();
            let module = module.replace("::", "/");
            let exists = ["tests/e2e", "tests/compose", "services/apiserver/tests"].iter().any(|directory| {
                let read =
                    |suffix| std::fs::read_to_string(paths::root().join(format!("{directory}/{module}{suffix}")));
                let source = read(".rs").or_else(|_| read("/mod.rs"));
                source.is_ok_and(|source| source.contains(&format!("fn {name}(")))
            });
            assert!(exists, "there is no test {module}::{name}");
        }
    }
}
