//! Stops and restarts the stack.

use std::{collections::BTreeSet, time::Duration};

use anyhow::Context as _;
use serde_json::Value;
use trireme_testkit::poll::{self, TIMEOUT};

use crate::{
    jaeger,
    stack::{NODES, Stack},
};

/// The UIDs of a list's objects.
fn uids(objects: &[Value]) -> BTreeSet<String> {
    objects.iter().map(|object| object["metadata"]["uid"].to_string()).collect()
}

/// Waits until the Pod with a PVC of the default class is running and `kubectl top` reports it.
fn check_storage_and_metrics(stack: &Stack) -> anyhow::Result<()> {
    poll::until("the usage of the Pod with a claim", Duration::from_secs(120), || {
        stack.kubectl("exec --namespace life reader -- /echo ls /data")?.ok()?;
        stack.kubectl("top pod reader --namespace life")?.ok().map(drop)
    })
}

#[test]
fn down_and_up_keeps_everything() -> anyhow::Result<()> {
    let stack = Stack::up()?;
    stack.apply_web("life")?;
    stack.kubectl_with_stdin("apply --namespace life -f -", include_str!("../fixtures/claim.yaml"))?.ok()?;
    check_storage_and_metrics(&stack)?;
    // The garbage of earlier tests would disappear between the two snapshots.
    let api = stack.api()?;
    poll::until("terminating namespaces are deleted", Duration::from_secs(120), || {
        let namespaces = api.list("/api/v1/namespaces?fieldSelector=status.phase=Terminating")?;
        anyhow::ensure!(namespaces.is_empty(), "{namespaces:?}");
        Ok(())
    })?;
    let snapshot = |stack: &Stack| {
        let resources = ["nodes", "pods --namespace life", "services --all-namespaces", "deployments --all-namespaces"];
        resources.iter().map(|resources| Ok(uids(&stack.items(resources)?))).collect::<anyhow::Result<Vec<_>>>()
    };
    let before = snapshot(&stack)?;
    let spans = poll::until("an apply in Jaeger", TIMEOUT, jaeger::latest_deployment_trace)?;
    stack.compose(&["down"])?;
    assert_eq!(stack.compose(&["ps", "--all", "--quiet"])?, "");

    // Two of the three store members are enough to start.
    let broken = concat!("--file=", env!("CARGO_MANIFEST_DIR"), "/compose/broken-member.yaml");
    stack.compose(&[broken, "up", "--detach", "--no-build", &format!("--scale=node={NODES}")])?;
    stack.kubectl("create configmap quorum --namespace life")?.ok()?;

    let stack = Stack::up()?;
    stack.wait_for_rollout("life")?;
    assert_eq!(snapshot(&stack)?, before);
    check_storage_and_metrics(&stack)?;
    let retained = jaeger::trace(&spans.first().context("no spans")?.trace)?;
    assert!(retained.len() >= spans.len(), "of {} spans Jaeger kept {}", spans.len(), retained.len());
    stack.kubectl("delete namespace life --wait=false")?.ok().map(drop)
}
