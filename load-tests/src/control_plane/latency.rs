//! The latency of single-object calls while the cluster is under load.

use std::{cell::RefCell, collections::BTreeMap, convert::Infallible, time::Duration};

use bytes::Bytes;
use futures::StreamExt as _;
use http::Method;
use serde_json::json;
use tokio::time::{Instant, interval};
use tokio_stream::wrappers::IntervalStream;

use crate::harness::client::Client;

/// The namespace of the probe's Pods.
pub(super) const NAMESPACE: &str = "probe";
/// The interval at which the probe creates a Pod.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);

/// The durations of calls, by kind of call, and the calls that did not succeed.
#[derive(Default)]
pub(super) struct Latencies {
    durations: RefCell<BTreeMap<&'static str, Vec<Duration>>>,
    pub(super) failures: RefCell<Failures>,
}

/// The background calls that did not succeed.
#[derive(Default)]
pub(super) struct Failures {
    /// Renewals that failed, or were skipped because the node's previous one was unfinished.
    pub(super) missed_renewals: usize,
    pub(super) failed_probes: usize,
    pub(super) last_error: Option<anyhow::Error>,
}

impl Latencies {
    /// Records how long `request` takes.
    pub(super) async fn time<T>(&self, call: &'static str, request: impl Future<Output = T>) -> T {
        let started = Instant::now();
        let response = request.await;
        self.durations.borrow_mut().entry(call).or_default().push(started.elapsed());
        response
    }

    pub(super) fn clear(&self) {
        self.durations.borrow_mut().clear();
    }

    /// The highest 99th percentile of any kind of call. Upstream's latency objective also applies to each kind.
    pub(super) fn slowest_p99(&self) -> Option<Duration> {
        self.durations.borrow_mut().values_mut().filter_map(|durations| p99(durations)).max()
    }
}

/// The 99th percentile by the nearest-rank method.
fn p99(durations: &mut [Duration]) -> Option<Duration> {
    let rank = (durations.len() * 99).div_ceil(100).checked_sub(1)?;
    Some(*durations.select_nth_unstable(rank).1)
}

/// Starts a call every `period`, even if earlier ones are unfinished, so that a stall is not underrepresented.
pub(super) async fn repeat<F: Future<Output = ()>>(period: Duration, call: impl Fn(usize) -> F) -> Infallible {
    let ticks = IntervalStream::new(interval(period)).enumerate();
    ticks.for_each_concurrent(None, |(tick, _)| call(tick)).await;
    std::future::pending().await
}

/// Creates, reads, patches and deletes Pods that no scheduler binds.
pub(super) async fn probe(client: &Client, latencies: &Latencies) -> Infallible {
    let pods = &format!("/api/v1/namespaces/{NAMESPACE}/pods");
    let lifecycle = |tick: usize| async move {
        let name = format!("probe-{tick}");
        let spec = json!({"schedulerName": "none", "containers": [{"name": "probe", "image": "probe"}]});
        let (path, pod) = (format!("{pods}/{name}"), json!({"metadata": {"name": name}, "spec": spec}));
        let patch = Bytes::from_static(br#"{"metadata":{"labels":{"patched":"true"}}}"#);
        latencies.time("create Pod", client.send(Method::POST, pods, pod.to_string().into())).await?;
        latencies.time("get Pod", client.send(Method::GET, &path, Bytes::new())).await?;
        latencies.time("patch Pod", client.send(Method::PATCH, &path, patch)).await?;
        latencies.time("delete Pod", client.send(Method::DELETE, &path, Bytes::new())).await
    };
    let counted = |tick| async move {
        if let Err(error) = lifecycle(tick).await {
            let mut failures = latencies.failures.borrow_mut();
            failures.failed_probes += 1;
            failures.last_error = Some(error);
        }
    };
    repeat(PROBE_INTERVAL, counted).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frequent_fast_calls_do_not_hide_a_slow_kind() {
        let millis = |range: std::ops::RangeInclusive<u64>| range.rev().map(Duration::from_millis).collect::<Vec<_>>();
        let calls = [("fast", vec![Duration::ZERO; 100_000]), ("slow", millis(1..=200))];
        let latencies = Latencies { durations: RefCell::new(calls.into()), ..Latencies::default() };
        assert_eq!(latencies.slowest_p99(), Some(Duration::from_millis(198)));
        latencies.clear();
        assert_eq!(latencies.slowest_p99(), None);
    }
}
