//! Checks the store's history against the invariants.
//!
//! In revision order, a key's epoch never decreases and equals that of the one lease that covers it at that revision.
//! No Deployment has more Pods than its replicas plus its surge.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, bail, ensure};
use serde_json::Value;
use trireme_machinery::shard::{self, PART_ANNOTATION, Range, SELECTOR, SPLIT_ANNOTATION};
use trireme_proto::store::v1::Fence;

use super::record::Version;

/// The replicas of each Deployment.
pub(super) const REPLICAS: usize = 3;
pub(super) const SURGE: usize = 1;

const LEASE_PREFIX: &str = "/registry/leases/kube-system/";

/// Statistics of the checked history.
#[derive(Debug, Default)]
pub(super) struct Summary {
    /// The number of fenced writes.
    pub(super) fenced: usize,
    /// How many of them were made under the lease of a split shard's part.
    pub(super) fenced_in_split_shards: usize,
    /// The number of times that a shard lease moved.
    pub(super) lease_moves: usize,
}

/// The latest version of a shard lease.
struct ShardLease {
    epoch: i64,
    keys: Range,
    split: bool,
    part: Option<u32>,
}

pub(super) fn verify(history: &[Version]) -> anyhow::Result<Summary> {
    let mut summary = Summary::default();
    let mut leases: BTreeMap<String, ShardLease> = BTreeMap::new();
    let mut epochs: BTreeMap<(bool, String), i64> = BTreeMap::new();
    let mut pods: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for revision in history.chunk_by(|a, b| a.revision == b.revision) {
        for version in revision {
            // A takeover is fenced on the other worker's Lease, which is not a shard lease.
            if let Some(fence) = version.fence.as_ref().filter(|fence| fence.controller != "claims") {
                let lease = leases.get(&fence.claim).with_context(|| format!("no such shard lease: {fence:?}"))?;
                check_fence(lease, fence, &mut epochs).with_context(|| version.key.clone())?;
                if let Some((shard, _)) = fence.claim.split_once("-part-") {
                    ensure!(
                        leases.get(shard).is_some_and(|shard| shard.split),
                        "{fence:?} in a shard that is not split"
                    );
                    summary.fenced_in_split_shards += 1;
                }
                summary.fenced += 1;
            }
        }
        for version in revision {
            if let Some(name) = version.key.strip_prefix(LEASE_PREFIX) {
                let Some(lease) = version.object.as_ref().and_then(|object| parse_lease(object, version.revision))
                else {
                    leases.remove(name);
                    continue;
                };
                leases.insert(name.to_owned(), lease);
                summary.lease_moves += 1;
            } else if let Some((namespace, pod)) =
                version.key.strip_prefix("/registry/pods/").and_then(|key| key.split_once('/'))
            {
                let deployment = pod.split('-').next().unwrap_or(pod);
                let existing = pods.entry(format!("{namespace}/{deployment}")).or_default();
                match version.object.as_ref().filter(|pod| pod["metadata"]["deletionTimestamp"].is_null()) {
                    Some(_) => existing.insert(pod.to_owned()),
                    None => existing.remove(pod),
                };
            }
        }
        if let Some((deployment, pods)) = pods.iter().find(|(_, pods)| pods.len() > REPLICAS + SURGE) {
            bail!("{deployment} has {} Pods at revision {}", pods.len(), revision[0].revision);
        }
    }
    Ok(summary)
}

/// Checks a write's fence against the current shard lease and against the key's earlier writes.
fn check_fence(lease: &ShardLease, fence: &Fence, epochs: &mut BTreeMap<(bool, String), i64>) -> anyhow::Result<()> {
    ensure!(fence.epoch == lease.epoch, "{fence:?}, but the lease is at epoch {}", lease.epoch);
    // A key without a namespace is a Namespace's name, or belongs to the leader, which covers all keys.
    let scope = fence.key.split_once('/').map_or(&*fence.key, |(namespace, _)| namespace);
    ensure!(lease.keys.contains_key(scope), "{fence:?} is not in {}", lease.keys);
    let part = fence.key.split_once('/').and_then(|(namespace, name)| shard::part(namespace, name));
    ensure!(!lease.split || lease.part == part, "{fence:?} is in part {part:?}");
    // A key's epochs keep rising when its shard is split or merged.
    let last = epochs.entry((fence.claim.ends_with("-leader"), fence.key.clone())).or_default();
    ensure!(*last <= fence.epoch, "{fence:?} after epoch {last}");
    *last = fence.epoch;
    Ok(())
}

fn parse_lease(lease: &Value, epoch: i64) -> Option<ShardLease> {
    let keys = lease["metadata"]["annotations"][SELECTOR].as_str()?.parse().ok()?;
    let annotation = |name: &str| lease["metadata"]["annotations"][name].as_str();
    let (split, part) =
        (annotation(SPLIT_ANNOTATION).is_some(), annotation(PART_ANNOTATION).and_then(|part| part.parse().ok()));
    Some(ShardLease { epoch, keys, split, part })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const FULL_RANGE: &str = "namespaceRange('0x0000000000000000', '0x10000000000000000')";

    fn lease(revision: i64) -> Version {
        let object = json!({"metadata": {"annotations": {SELECTOR: FULL_RANGE}}});
        Version { revision, key: format!("{LEASE_PREFIX}c-0"), object: Some(object), fence: None }
    }

    fn pod(revision: i64, name: &str, epoch: i64) -> Version {
        let fence = Fence { controller: "x".into(), key: "a/web".into(), shard: 0, epoch, claim: "c-0".into() };
        let key = format!("/registry/pods/a/web-{name}");
        Version { revision, key, object: Some(json!({"metadata": {}})), fence: Some(fence) }
    }

    fn verify_all(history: &[Version]) -> Result<usize, String> {
        verify(history).map(|summary| summary.fenced).map_err(|error| format!("{error:#}"))
    }

    #[test]
    fn detects_each_violation() {
        let good = [lease(1), pod(2, "p1", 1), lease(3), pod(4, "p2", 3)];
        assert_eq!(verify_all(&good), Ok(2));
        let stale = [lease(1), lease(3), pod(4, "p2", 1)];
        assert!(verify_all(&stale).unwrap_err().contains("but the lease is at epoch 3"));
        // A Namespace is in the same shard as its objects.
        let half = Range::for_shard(0, 2).unwrap();
        let out_of_range = (0..).map(|n| format!("team-{n}")).find(|name| !half.contains_key(name)).unwrap();
        let (mut half_lease, mut foreign_write) = (lease(1), pod(2, "p1", 1));
        half_lease.object.as_mut().unwrap()["metadata"]["annotations"][SELECTOR] = json!(half.to_string());
        foreign_write.fence.as_mut().unwrap().key = out_of_range;
        assert!(verify_all(&[half_lease, foreign_write]).unwrap_err().contains("is not in"));
        let many: Vec<Version> = std::iter::once(lease(1)).chain((2..7).map(|n| pod(n, &n.to_string(), 1))).collect();
        assert!(verify_all(&many).unwrap_err().contains("has 5 Pods"));
    }
}
