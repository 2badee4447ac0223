//! Measures the time from a Pod's or Service's change until the rules reflect it.

use std::sync::Arc;

use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::jiff::Timestamp;
use parking_lot::Mutex;
use trireme_client::Change;

use crate::family::Family;

/// The annotation in which the EndpointSlice controller records the time of the change.
const TRIGGER_TIME: &str = "endpoints.kubernetes.io/last-change-trigger-time";
/// Limits the memory that is used while syncs fail.
const MAX_PENDING: usize = 10_000;

/// The changes that the rules do not reflect yet. Clones share them.
#[derive(Clone)]
pub(crate) struct ProgrammingLatency {
    started: Timestamp,
    pending: Arc<Mutex<Vec<(Family, Timestamp)>>>,
}

impl ProgrammingLatency {
    /// Changes before `started` are not measured.
    pub(crate) fn new(started: Timestamp) -> Self {
        Self { started, pending: Arc::default() }
    }

    pub(crate) fn observe(&self, change: &Change<EndpointSlice>) {
        let (before, after) = match change {
            Change::Added(new) => (None, trigger_time(new)),
            Change::Updated { old, new } => (trigger_time(old), trigger_time(new)),
            Change::Deleted(_) => return,
        };
        let family = Family::ALL.into_iter().find(|family| family.name() == change.object().address_type);
        let mut pending = self.pending.lock();
        if after > before.max(Some(self.started)) && pending.len() < MAX_PENDING {
            pending.extend(family.zip(after));
        }
    }

    /// Records the pending changes after a successful sync of these families.
    pub(crate) fn record(&self, now: Timestamp, families: &[Family]) {
        let pending = std::mem::take(&mut *self.pending.lock());
        for family in families {
            let histogram =
                metrics::histogram!("kubeproxy_network_programming_duration_seconds", "ip_family" => family.name());
            for (_, time) in pending.iter().filter(|(other, _)| other == family) {
                histogram.record(now.duration_since(*time).as_secs_f64().max(0.0));
            }
        }
    }
}

fn trigger_time(slice: &EndpointSlice) -> Option<Timestamp> {
    slice.metadata.annotations.as_ref()?.get(TRIGGER_TIME)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_change_since_the_start_is_measured_once() {
        let time = |second| Timestamp::from_second(second).unwrap();
        let slice = |second| {
            let mut slice = EndpointSlice { address_type: "IPv4".to_owned(), ..EndpointSlice::default() };
            slice.metadata.annotations = Some([(TRIGGER_TIME.to_owned(), time(second).to_string())].into());
            Arc::new(slice)
        };
        let latency = ProgrammingLatency::new(time(10));
        latency.observe(&Change::Added(slice(5)));
        latency.observe(&Change::Added(slice(20)));
        for (old, new) in [(20, 20), (20, 30), (30, 20)] {
            latency.observe(&Change::Updated { old: slice(old), new: slice(new) });
        }
        assert_eq!(*latency.pending.lock(), [(Family::Ipv4, time(20)), (Family::Ipv4, time(30))]);
    }
}
