//! Test servers, checkpoints, forks, faults and the clock. The tests are in `tests/test_clusters`, and use them through
//! the Python package, as its users do.

use std::{path::Path, process::Command};

use anyhow::ensure;
use trireme_testkit::{Cluster, Options, installed, kubectl, trireme_binary};

use crate::support::without_add_ons;

fn pytest(arguments: &str, cluster: Option<&Cluster>) -> anyhow::Result<()> {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
    let home = tempfile::tempdir()?;
    let mut pytest = Command::new(installed("venv/bin/python"));
    pytest.args(["-B", "-m", "pytest"]).args(arguments.split(' ')).current_dir(tests.join("test_clusters"));
    pytest.env("PYTHONPATH", tests.join("../cli/python")).env("HOME", home.path()).env("TMPDIR", home.path());
    pytest.env("TRIREME_BIN", trireme_binary()?.with_file_name("")).env("TOOLS", installed("bin"));
    pytest.envs(cluster.map(|cluster| ("TRIREME_STATE", cluster.state())));
    let output = kubectl::run(pytest, "")?.ok()?;
    ensure!(!output.contains("skipped"), "{output}");
    Ok(())
}

#[test]
fn the_wheel_and_the_simulated_nodes_work() -> anyhow::Result<()> {
    pytest("test_server.py", None)
}

#[test]
fn a_pytest_run_leaves_the_developers_cluster_alone() -> anyhow::Result<()> {
    pytest("test_plugin.py", None)
}

#[test]
fn a_reset_undoes_random_changes() -> anyhow::Result<()> {
    pytest("test_reset.py", None)
}

#[test]
fn a_cluster_with_real_pods_is_reset_and_forked() -> anyhow::Result<()> {
    pytest("test_real_cluster.py", Some(&Cluster::up(without_add_ons("--set apiserver.enable-checkpoints=true"))?))
}

#[test]
fn an_agent_reads_the_cluster_and_tries_changes_on_forks() -> anyhow::Result<()> {
    pytest("test_mcp.py", Some(&Cluster::up(Options::new("--no-metrics-server"))?))
}

#[test]
fn the_documented_refusals_hold() -> anyhow::Result<()> {
    pytest("test_refusals.py", None)
}

#[test]
fn forks_are_complete_and_isolated() -> anyhow::Result<()> {
    pytest("test_fork.py", None)
}

#[test]
fn forks_predict_truly() -> anyhow::Result<()> {
    pytest("test_predictions.py", None)
}

#[test]
fn faults_reach_one_user() -> anyhow::Result<()> {
    pytest("test_faults.py", None)
}

#[test]
fn the_clock_advances() -> anyhow::Result<()> {
    pytest("test_clock.py", None)
}

#[test]
fn a_seed_shows_each_planted_bug() -> anyhow::Result<()> {
    pytest("test_explore.py -k not(twin)and(not(ten_times))", None)
}

#[test]
fn exploring_finds_each_planted_bug_and_no_other() -> anyhow::Result<()> {
    pytest("test_explore.py", None)
}
