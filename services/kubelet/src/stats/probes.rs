//! `/metrics/probes`.

use super::exposition::{Exposition, Family, Labels, counter, histogram};
use crate::model::view;
use crate::probe::{Kind, Observation};
use std::collections::BTreeMap;

const TOTAL: Family = counter("prober_probe_total", "[BETA] Liveness, readiness and startup probes by result.");
const DURATION: Family = histogram("prober_probe_duration_seconds", "[ALPHA] Duration of probes that did not fail.");
const BUCKETS: [f64; 11] = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];

#[derive(Default)]
pub(super) struct ProbeMetrics {
    series: BTreeMap<Key, Series>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    namespace: String,
    pod: String,
    container: String,
    kind: Kind,
}

#[derive(Default)]
struct Series {
    pod_uid: String,
    results: BTreeMap<&'static str, u64>,
    durations: Histogram,
}

#[derive(Default)]
struct Histogram {
    buckets: [u64; BUCKETS.len()],
    count: u64,
    sum: f64,
}

impl ProbeMetrics {
    pub(super) fn record(&mut self, Observation { pod, container, kind, success, duration }: &Observation) {
        let (namespace, name) = (view::namespace(pod).to_owned(), view::name(pod).to_owned());
        let series =
            self.series.entry(Key { namespace, pod: name, container: container.clone(), kind: *kind }).or_default();
        if series.pod_uid != view::uid(pod) {
            *series = Series { pod_uid: view::uid(pod).to_owned(), ..Series::default() };
        }
        let result = match success {
            Some(true) => "successful",
            Some(false) => "failed",
            None => "unknown",
        };
        *series.results.entry(result).or_default() += 1;
        if *success != Some(false) {
            series.durations.record(duration.as_secs_f64());
        }
    }

    pub(super) fn forget(&mut self, pod_uid: &str) {
        self.series.retain(|_, series| series.pod_uid != pod_uid);
    }

    pub(super) fn render(&self) -> String {
        let mut out = Exposition::default();
        for (Key { namespace, pod, container, kind }, series) in &self.series {
            let identity = [("container", container.as_str()), ("namespace", namespace), ("pod", pod)];
            let probe_type = ("probe_type", kind.title());
            for (result, count) in &series.results {
                let extra = [("pod_uid", series.pod_uid.as_str()), probe_type, ("result", result)];
                out.add(TOTAL, &[identity, extra].concat(), *count as f64, None);
            }
            series.durations.render(&mut out, &[&identity[..], &[probe_type]].concat());
        }
        out.finish()
    }
}

impl Histogram {
    fn record(&mut self, seconds: f64) {
        for (count, bound) in self.buckets.iter_mut().zip(BUCKETS) {
            *count += u64::from(seconds <= bound);
        }
        self.count += 1;
        self.sum += seconds;
    }

    fn render(&self, out: &mut Exposition, labels: &Labels<'_>) {
        let bounds = BUCKETS.iter().map(f64::to_string).chain(["+Inf".to_owned()]);
        for (bound, count) in bounds.zip(self.buckets.into_iter().chain([self.count])) {
            out.add_histogram_sample(DURATION, "_bucket", &[labels, &[("le", &bound)]].concat(), count as f64);
        }
        out.add_histogram_sample(DURATION, "_sum", labels, self.sum);
        out.add_histogram_sample(DURATION, "_count", labels, self.count as f64);
    }
}
