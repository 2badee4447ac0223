//! The tests that take minutes each. They are left out of their own suites, to keep CI short.

use std::str::FromStr;

use super::nextest::{self, Profile};
use crate::{build, run::combine_errors};

/// The slow unit and end-to-end tests.
pub(super) const TESTS: &[&str] = &[
    "addons::ingress::the_compose_profiles_script_installs_the_same",
    "addons::ingress::traefik_serves_an_ingress_and_an_http_route",
    "addons::tilt::tilt_builds_deploys_and_updates_an_application",
    "bad_input::long_lists_are_validated_quickly",
    "careless::known_sequences_leave_one_real_cluster",
    "careless::no_sequence_breaks_real_machines",
    "console::the_console_works_on_kubernetes",
    "dual_stack::an_ipv6_cluster_serves_only_that_family",
    "helm_chart::a_hosted_cluster_loses_nothing_in_scaling_upgrade_and_rollback",
    "helm_chart::autoscaler::a_backlog_adds_workers",
    "helm_chart::machines_join_a_hosted_cluster",
    "high_availability::each_of_three_machines_can_be_lost_and_a_dead_one_removed",
    "high_availability::five_machines_survive_a_zone_and_recover_from_losing_two",
    "join::joined_machines_survive_certificate_rotation",
    "key_rotation::three_machines_keep_serving_and_resume_an_interrupted_rotation",
    "metrics::prometheus::prometheus_scrapes_every_component",
    "overload::starting_200_pods_at_once_loses_no_lease_and_fails_no_request",
    "test_clusters::exploring_finds_each_planted_bug_and_no_other",
    "trace::a_hop_that_drops_the_cause_is_detected",
    "trace_waits::each_delay_is_measured_within_a_tenth_or_a_second",
    "tutorial::every_section_works_as_written",
];

/// The slow Compose tests, which share a Docker Engine.
const COMPOSE_TESTS: &[&str] = &[
    "faults::acknowledged_writes_survive_killing_any_container",
    "load_balancer::scaling_down_deletes_the_node_and_moves_its_pods",
    "monitoring::more_pods_and_rollouts_add_rates_but_no_operations",
    "one_container::a_privileged_container_runs_pods_and_survives_restarts",
    "replacements::nodes_without_the_built_in_network_use_the_standard_directories",
    "restart::down_and_up_keeps_everything",
    "scale::workers_and_nodes_scale",
    "slow_store::rollouts_continue_with_a_slow_store_and_frozen_workers",
    "tutorial::every_section_works_as_written",
];

/// The latest release, from which the tests upgrade.
const PREVIOUS_RELEASE: &str = "27e3571b";

/// A nextest filter for the tests that the other suites leave out.
pub(super) fn filter() -> String {
    filter_for(&[TESTS, COMPOSE_TESTS].concat())
}

pub(super) fn run_all() -> anyhow::Result<()> {
    combine_errors([run_tests(TESTS), run_upgrades(), run_compose_tests()])
}

/// The names of the parts of the suite that can run separately.
pub(crate) fn parts() -> impl Iterator<Item = &'static str> {
    TESTS.iter().copied().chain(["upgrades", "compose-tests"])
}

/// Runs one of the [`parts`].
pub(crate) fn run_part(name: &str) -> anyhow::Result<()> {
    match name {
        "upgrades" => run_upgrades(),
        "compose-tests" => run_compose_tests(),
        test => run_tests(&[test]),
    }
}

/// One of several shares of the [`parts`].
#[derive(Clone, Copy)]
pub(crate) struct Partition {
    number: usize,
    count: usize,
}

impl FromStr for Partition {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let most = parts().count();
        let parsed =
            text.split_once('/').and_then(|(k, n)| Some(Self { number: k.parse().ok()?, count: n.parse().ok()? }));
        let valid = parsed.filter(|it| (1..=it.count).contains(&it.number) && it.count <= most);
        valid.ok_or_else(|| format!("expected K/N, with K from 1 to N and N at most {most}"))
    }
}

impl Partition {
    fn parts(self) -> impl Iterator<Item = &'static str> {
        parts().skip(self.number - 1).step_by(self.count)
    }

    pub(crate) fn run(self) -> anyhow::Result<()> {
        combine_errors(self.parts().map(run_part))
    }
}

fn run_tests(names: &[&str]) -> anyhow::Result<()> {
    nextest::select(Profile::Default, &filter_for(names)).run_isolated()
}

fn run_upgrades() -> anyhow::Result<()> {
    let mut tests = nextest::select_ignored(Profile::Default, "package(trireme-tests) and test(/^upgrade::/)");
    tests.command.env("TRIREME_PREVIOUS", build::from_commit(PREVIOUS_RELEASE, "trireme-cli", "trireme")?);
    tests.run_isolated()
}

fn run_compose_tests() -> anyhow::Result<()> {
    nextest::compose(&filter_for(COMPOSE_TESTS), &[])
}

fn filter_for(names: &[&str]) -> String {
    let terms = Vec::from_iter(names.iter().map(|name| format!("test(={name})")));
    format!("({})", terms.join(" or "))
}

/// Whether the sources in this directory define a test with this path.
#[cfg(test)]
pub(super) fn exists(directory: &str, test: &str) -> bool {
    let Some((module, name)) = test.rsplit_once("::") else { return false };
    let module = module.replace("::", "/");
    let read = |suffix| std::fs::read_to_string(crate::paths::root().join(format!("{directory}/{module}{suffix}")));
    read(".rs").or_else(|_| read("/mod.rs")).is_ok_and(|source| source.contains(&format!("fn {name}(")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_part_is_in_one_partition() {
        let shares =
            ["1/3", "2/3", "3/3"].map(|text| Vec::from_iter(Partition::from_str(text).unwrap().parts())).concat();
        assert!(shares.len() == parts().count() && parts().all(|part| shares.contains(&part)));
        assert!(["0/3", "4/3", "1/0", "1", "1/999"].iter().all(|text| Partition::from_str(text).is_err()));
    }

    /// A filter that names no test is not an error, so a renamed slow test would silently run in CI.
    #[test]
    fn every_slow_test_exists() {
        for test in TESTS {
            assert!(exists("tests/e2e", test) || exists("services/apiserver/tests", test), "there is no test {test}");
        }
        for test in COMPOSE_TESTS {
            assert!(exists("tests/compose", test), "there is no Compose test {test}");
        }
    }
}
