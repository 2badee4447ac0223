//! Kills every container and partitions a store member, while clients write continuously.

use std::time::Duration;

use anyhow::{Context as _, bail};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use trireme_testkit::poll;
use trireme_tests::history::History;

use crate::stack::{Container, Stack, docker};

/// The timeout for a container to become healthy again.
const RESTART_TIMEOUT: Duration = Duration::from_secs(120);
/// The services that a write or its watch event passes through.
const WRITE_PATH: [&str; 6] = ["store-1", "store-2", "store-3", "nats", "apiserver", "balancer"];

#[test]
fn acknowledged_writes_survive_killing_any_container() -> anyhow::Result<()> {
    let stack = Stack::up()?;
    stack.apply_web("faults")?;
    let history = History::start(&stack.kubeconfig(), 4)?;
    let containers = stack.containers(&[])?;
    assert!(containers.len() >= 12, "{containers:?}");
    // Each round kills one container of the write path, and a share of the others.
    let (write_path, others): (Vec<_>, Vec<_>) = containers.iter().partition(|c| WRITE_PATH.contains(&&*c.service));
    for (round, first) in write_path.iter().enumerate() {
        let victims = others.iter().skip(round).step_by(write_path.len()).chain([first]);
        let victims =
            victims.map(|container| Ok((container, pid(container)?, inspect(container, "{{.State.StartedAt}}")?)));
        let victims = victims.collect::<anyhow::Result<Vec<_>>>()?;
        history.wait_for_writes()?;
        for (_, pid, _) in &victims {
            // Not `docker kill`, after which Docker would not restart it.
            kill(Pid::from_raw(*pid), Signal::SIGKILL)?;
        }
        for (container, _, previous_start) in &victims {
            wait_for_restart(container, previous_start)?;
        }
    }

    let member = containers.iter().find(|c| c.service == "store-2").context("store-2")?;
    docker(&["network", "disconnect", "trireme_default", &member.id])?;
    for _ in 0..5 {
        history.wait_for_writes()?;
    }
    docker(&["network", "connect", "--alias=store-2", "trireme_default", &member.id])?;
    wait_for_restart(member, "")?;
    history.wait_for_writes()?;
    let acknowledged = history.verify()?;
    assert!(acknowledged > 300, "only {acknowledged} writes were acknowledged");

    stack.kubectl("scale deployment/web --namespace faults --replicas=3")?.ok()?;
    stack.wait_for_rollout("faults")?;
    stack.kubectl("delete namespace faults --wait=false")?.ok().map(drop)
}

/// Waits until the container is healthy and its start time differs from `previous_start`. Docker briefly reports the
/// killed one as running.
fn wait_for_restart(container: &Container, previous_start: &str) -> anyhow::Result<()> {
    poll::until(&format!("{} is healthy again", container.name), RESTART_TIMEOUT, || {
        let state = inspect(container, "{{.State.Running}} {{.State.Health.Status}} {{.State.StartedAt}}")?;
        let is_healthy = state.strip_prefix("true healthy ").is_some_and(|started| started != previous_start);
        if is_healthy { Ok(()) } else { bail!("{state}") }
    })
}

/// The output of `docker inspect` for a container.
fn inspect(container: &Container, format: &str) -> anyhow::Result<String> {
    Ok(docker(&["inspect", "--format", format, &container.id])?.trim().to_owned())
}

/// The PID of a container's first process as the Docker Engine sees it. The tests must run in the engine's PID
/// namespace.
fn pid(container: &Container) -> anyhow::Result<i32> {
    let pid = inspect(container, "{{.State.Pid}}")?.parse()?;
    if pid > 0 { Ok(pid) } else { bail!("{} is not running", container.name) }
}
