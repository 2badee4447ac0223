//! `trireme test explore`: looks for the API faults that an operator does not recover from.
//!
//! The test runs twice without a fault, which gives the operator's writes and the state that they lead to. Then it runs
//! once for each [`trial`], from the same checkpoint. `runner` performs a run, and `state` compares its outcome.

mod identity;
mod process;
mod runner;
mod state;
mod trial;

use std::{ffi::OsString, process::ExitCode, time::Duration};

use anyhow::{bail, ensure};
use serde_json::json;
use trireme_inspect::access::{Api, ConnectionFlags};
use trireme_machinery::meta;
use trireme_testing::{CHECKPOINTS, PATH, RESETS, fault::Request};

use self::{
    identity::Identity,
    runner::{Run, Runner},
    state::Expected,
    trial::Trial,
};
use crate::{
    dev::{control_plane::server::Signals, objects},
    ui::{arguments::parse_duration, terminal},
};

/// The most differences that are printed for one run.
const MAX_DIFFERENCES: usize = 10;

/// The command line.
#[derive(clap::Args)]
#[group(id = "explore", skip)]
pub(crate) struct Options {
    /// A shell command that runs the operator. It is started for each run with a KUBECONFIG of its own, and restarted if it exits.
    #[arg(long, value_name = "COMMAND", required_unless_present = "operator_user", conflicts_with = "operator_user")]
    operator: Option<String>,
    /// The user of an operator that is running already, such as `system:serviceaccount:NAMESPACE:NAME`.
    #[arg(long, value_name = "USER")]
    operator_user: Option<String>,
    /// Try only the fault with this seed, and show the output of the test and the operator.
    #[arg(long)]
    seed: Option<Trial>,
    /// How long the operator must make no write before a run counts as finished.
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = parse_duration)]
    settle: Duration,
    /// How long after the test the operator may take to reach the expected state. It must exceed its retry delay.
    #[arg(long, value_name = "DURATION", default_value = "15s", value_parser = parse_duration)]
    recovery: Duration,
    /// How long one run of the test may take.
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = parse_duration)]
    timeout: Duration,
    /// Path to the kubeconfig file, which the test gets too; defaults to `$KUBECONFIG`, then `~/.kube/config`.
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<std::path::PathBuf>,
    /// The test. It must exit with 0 when no fault is injected.
    #[arg(last = true, required = true, value_name = "TEST")]
    test: Vec<OsString>,
}

pub(super) async fn run(options: &Options) -> anyhow::Result<ExitCode> {
    let mut signals = Signals::new()?;
    let mut access = ConnectionFlags::default();
    access.kubeconfig.clone_from(&options.kubeconfig);
    let api = objects::connect(&access).await?;
    // A dry run shows whether Faults are enabled, before anything is created.
    let probe = json!({"metadata": {"generateName": "explore-"}, "spec": {"action": "Record", "user": "none"}});
    objects::create(&api, trireme_testing::FAULTS, probe, true).await?;
    let identity = Identity::new(&api, options.operator_user.as_deref()).await?;
    let outcome = with_checkpoint(&api, options, &identity, &mut signals).await;
    let removed = identity.remove(&api).await;
    outcome.and_then(|code| removed.map(|()| code))
}

/// Leaves the cluster as it was, even after an error.
async fn with_checkpoint(
    api: &Api,
    options: &Options,
    identity: &Identity,
    signals: &mut Signals,
) -> anyhow::Result<ExitCode> {
    let checkpoint =
        objects::create(api, CHECKPOINTS, json!({"metadata": {"generateName": "explore-"}}), false).await?;
    let runner =
        Runner { api, options, identity, checkpoint: meta::name(&checkpoint), test_duration: Default::default() };
    let outcome = signals.interrupt(explore(&runner)).await;
    let restore = async {
        runner.remove_faults().await?;
        objects::create(api, RESETS, json!({"spec": {"checkpoint": runner.checkpoint}}), false).await?;
        objects::delete(api, &format!("{PATH}/{CHECKPOINTS}/{}", runner.checkpoint)).await
    };
    let restored = restore.await;
    outcome.and_then(|code| restored.map(|()| code))
}

async fn explore(runner: &Runner<'_>) -> anyhow::Result<ExitCode> {
    let first = runner.run_without_fault().await?;
    let second = runner.run_without_fault().await?;
    let writes = first.requests.iter().filter(|request| trial::is_work(request)).count();
    ensure!(writes > 0, "the user {} wrote nothing during the test, so there is no fault to try", runner.identity.user);
    let expected = Expected::new(&first.state, &second.state);
    let trials = runner.options.seed.clone().map_or_else(|| trial::plan(&first.requests), |seed| vec![seed]);
    print(&format!("Without a fault, the operator makes {writes} writes. Trying {} faults.", trials.len()))?;
    if !expected.unstable_objects().is_empty() {
        print(&format!(
            "These objects differ even without a fault, and are ignored: {}",
            expected.unstable_objects().join(", ")
        ))?;
    }
    let mut findings = 0;
    for trial in &trials {
        let run = runner.run_with_fault(trial, &expected).await?;
        let problems = problems(&run, &expected);
        let verdict = match problems.is_empty() {
            false => "differs",
            true if run.was_injected => "ok",
            true if runner.options.seed.is_some() => {
                bail!("the operator made no request that the seed {trial} matches")
            }
            true => "unused",
        };
        print(&format!("{verdict:<8} {trial}"))?;
        if !problems.is_empty() {
            findings += 1;
            print(&report(trial, &run, &problems))?;
        }
    }
    print(&format!("{findings} of {} runs ended in a different state.", trials.len()))?;
    Ok(if findings == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn problems(run: &Run, expected: &Expected) -> Vec<String> {
    let mut problems = Vec::from_iter(run.test_failure.iter().map(|failure| format!("the test {failure}")));
    problems
        .extend(run.writes_without_lease.iter().map(|write| format!("written without the Lease: {}", describe(write))));
    problems.extend(expected.differences(&run.state));
    problems
}

fn report(trial: &Trial, run: &Run, problems: &[String]) -> String {
    let mut lines = Vec::from_iter(problems.iter().take(MAX_DIFFERENCES).map(|problem| format!("  {problem}")));
    lines.extend(problems.len().checked_sub(MAX_DIFFERENCES + 1).map(|more| format!("  and {} more", more + 1)));
    lines.push("  The operator's writes, with their status codes and trace IDs:".to_owned());
    for write in run.requests.iter().filter(|request| trial::is_work(request) || !request.fault.is_empty()) {
        let mark = if write.fault.is_empty() { "" } else { "  (injected)" };
        lines.push(format!("    {} {}  {}{mark}", write.code, describe(write), write.trace).trim_end().to_owned());
    }
    lines.push(format!("  To repeat this run, add: --seed {trial}"));
    lines.join("\n")
}

fn describe(request: &Request) -> String {
    let object = format!("{}/{}", request.namespace, request.name);
    format!("{} {} {}", request.verb, request.resource, object.trim_matches('/'))
}

fn print(text: &str) -> anyhow::Result<()> {
    terminal::line(terminal::sanitize(text))
}
