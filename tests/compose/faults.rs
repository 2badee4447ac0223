//! Kills every container in turn and partitions a store member, while clients write continuously.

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
const BACK: Duration = Duration::from_secs(90);

#[test]
fn nothing_acknowledged_is_lost_whoever_dies() -> anyhow::Result<()> {
    let stack = Stack::up()?;
    stack.apply_web("faults")?;
    let history = History::start(&stack.kubeconfig(), 4)?;
    let containers = stack.containers(&[])?;
    assert!(containers.len() >= 12, "{containers:?}");
    for container in &containers {
        history.more_writes()?;
        let killed = state(container, "{{.State.StartedAt}}")?;
        // Not `docker kill`, after which Docker would not restart it.
        kill(Pid::from_raw(pid(container)?), Signal::SIGKILL)?;
        is_back(container, &killed)?;
    }

    let member = containers.iter().find(|c| c.service == "store-2").context("store-2")?;
    docker(&["network", "disconnect", "trireme_default", &member.id])?;
    for _ in 0..5 {
        history.more_writes()?;
    }
    docker(&["network", "connect", "--alias=store-2", "trireme_default", &member.id])?;
    is_back(member, "")?;
    history.more_writes()?;
    let acknowledged = history.verify()?;
    assert!(acknowledged > 300, "only {acknowledged} writes were acknowledged");

    stack.kubectl("scale deployment/web --namespace faults --replicas=3")?.ok()?;
    stack.rolled_out("faults")?;
    stack.kubectl("delete namespace faults --wait=false")?.ok().map(drop)
}

/// Waits until the container is healthy and its start time differs from `killed`. Docker briefly reports the killed one
/// as running.
fn is_back(container: &Container, killed: &str) -> anyhow::Result<()> {
    poll::until(&format!("{} is back", container.name), BACK, || {
        let state = state(container, "{{.State.Running}} {{.State.Health.Status}} {{.State.StartedAt}}")?;
        let well = state.strip_prefix("true healthy ").is_some_and(|started| started != killed);
        if well { Ok(()) } else { bail!("{state}") }
    })
}

/// The output of `docker inspect` for a container.
fn state(container: &Container, format: &str) -> anyhow::Result<String> {
    Ok(docker(&["inspect", "--format", format, &container.id])?.trim().to_owned())
}

/// The PID of a container's first process as the Docker Engine sees it. The tests must run in the engine's PID
/// namespace.
fn pid(container: &Container) -> anyhow::Result<i32> {
    let pid = state(container, "{{.State.Pid}}")?.parse()?;
    if pid > 0 { Ok(pid) } else { bail!("{} does not run", container.name) }
}
