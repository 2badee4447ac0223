//! Detects a store without a quorum, which may serve stale reads and accepts no writes.

use crate::model::{Component, Facts, Finding, Reason};

/// The API server's `/readyz` checks of the store.
const STORE_CHECKS: [&str; 2] = ["etcd", "etcd-readiness"];

/// Store errors as an API server passes them on.
const STORE_ERRORS: [&str; 7] = [
    "etcdserver:",
    "no leader",
    "leader changed",
    "the store",
    "database space exceeded",
    "storage is (re)initializing",
    "no read index",
];

/// Whether a failing check is about the store. Others may fail while reads still work.
#[must_use]
pub fn is_store_check(check: &str) -> bool {
    STORE_CHECKS.contains(&check)
}

/// The API server reports that its store is unavailable.
pub(crate) fn diagnose(facts: &Facts) -> Option<Finding> {
    let check = facts.failing.iter().find(|check| is_store_check(check))?;
    Some(unavailable().check(check))
}

/// An error that came from the store.
pub(crate) fn from_message(message: &str) -> Option<Finding> {
    if message.contains("database space exceeded") {
        let sentence = "The store is full: it rejects writes until space is freed and it is compacted.";
        return Some(Finding::new(Component::Store, Reason::NoSpace, sentence));
    }
    STORE_ERRORS.iter().any(|pattern| message.contains(pattern)).then(unavailable)
}

fn unavailable() -> Finding {
    let sentence = "The store has no quorum: writes fail and reads may be stale. Running Pods are not affected.";
    Finding::new(Component::Store, Reason::NoQuorum, sentence)
        .next("restart store members until a majority is running")
        .next("check the logs and `/readyz` of each member")
        .next("if most machines of the control plane are lost for good, see `trireme recover --help`")
}
