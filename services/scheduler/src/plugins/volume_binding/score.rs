//! Prefers the node on which the Pod's delayed claims leave the largest share of storage free.

use std::collections::BTreeMap;

use trireme_client::storage;
use trireme_machinery::quantity::Quantity;

use super::claims::{Assignment, PodClaims, Source};
use super::{NAME, VolumeBinding};
use crate::framework::{MAX_SCORE, SchedulingInput, Score, Scorer};
use crate::model::NodeInfo;

impl Score for VolumeBinding {
    fn name(&self) -> &'static str {
        NAME
    }

    fn prepare<'a>(&self, input: SchedulingInput<'a>, _: &[&'a NodeInfo]) -> Option<Box<dyn Scorer + 'a>> {
        if input.pod.claims.is_empty() {
            return None;
        }
        Some(Box::new(PodClaims::new(input).ok()?))
    }
}

/// The requested bytes and the capacity of one StorageClass.
#[derive(Default)]
struct Usage {
    requested: f64,
    capacity: f64,
}

impl Scorer for PodClaims<'_> {
    fn rate(&self, node: &NodeInfo) -> i64 {
        let classes = usage_by_class(&self.assign(node).unwrap_or_default());
        let free: f64 = classes.iter().map(|usage| (1.0 - usage.requested / usage.capacity).max(0.0)).sum();
        (free * MAX_SCORE as f64 / classes.len().max(1) as f64).round() as i64
    }
}

/// Provisioned volumes count only where no existing volume is used.
fn usage_by_class(assignments: &[Assignment<'_>]) -> Vec<Usage> {
    let uses_existing = assignments.iter().any(|assignment| matches!(assignment.source, Source::Existing(_)));
    let mut classes: BTreeMap<&str, Usage> = BTreeMap::new();
    for Assignment { claim, source } in assignments {
        let class = storage::claim_class(claim);
        let capacity = match source {
            Source::Existing(volume) => {
                classes.get(class).map_or(0.0, |usage| usage.capacity) + storage::capacity(volume).as_f64()
            }
            Source::Provisioned(Some(pool)) if !uses_existing => {
                pool.capacity.as_ref().and_then(|size| Quantity::parse(&size.0).ok()).unwrap_or_default().as_f64()
            }
            Source::Provisioned(_) => continue,
        };
        let usage = classes.entry(class).or_default();
        usage.requested += storage::requested_size(claim).as_f64();
        usage.capacity = capacity;
    }
    classes.into_values().collect()
}
