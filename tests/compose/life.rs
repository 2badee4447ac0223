//! Down and up again.

use std::collections::BTreeSet;

use anyhow::Context as _;
use serde_json::Value;
use trireme_testkit::poll::{self, PATIENCE};

use crate::{
    jaeger,
    stack::{NODES, Stack},
};

/// The uids of a list's objects.
fn uids(objects: &[Value]) -> BTreeSet<String> {
    objects.iter().map(|object| object["metadata"]["uid"].to_string()).collect()
}

#[test]
fn down_and_up_keeps_everything() -> anyhow::Result<()> {
    let stack = Stack::up()?;
    stack.apply_web("life")?;
    let look = |stack: &Stack| {
        let what = ["nodes", "pods --namespace life", "services --all-namespaces", "deployments --all-namespaces"];
        what.iter().map(|what| Ok(uids(&stack.items(what)?))).collect::<anyhow::Result<Vec<_>>>()
    };
    let before = look(&stack)?;
    let traced = poll::until("an apply in Jaeger", PATIENCE, jaeger::newest)?;
    stack.compose(&["down"])?;
    assert_eq!(stack.compose(&["ps", "--all", "--quiet"])?, "");

    // Two of the three store members are enough to start.
    let broken = concat!("--file=", env!("CARGO_MANIFEST_DIR"), "/compose/broken-member.yaml");
    stack.compose(&[broken, "up", "--detach", "--no-build", &format!("--scale=node={NODES}")])?;
    stack.kubectl("create configmap quorum --namespace life")?.ok()?;

    let stack = Stack::up()?;
    stack.rolled_out("life")?;
    assert_eq!(look(&stack)?, before);
    let kept = jaeger::trace(&traced.first().context("no spans")?.trace)?;
    assert!(kept.len() >= traced.len(), "of {} spans Jaeger kept {}", traced.len(), kept.len());
    stack.kubectl("delete namespace life --wait=false")?.ok().map(drop)
}
