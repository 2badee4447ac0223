//! Turns consecutive samples into usage, by the rules of upstream's metrics-server.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;
use trireme_client::ObjectKey;

use crate::samples::{Sample, Samples};

/// The CPU rate since a container's start is too inaccurate if the container is younger than this.
const MIN_CONTAINER_AGE: Duration = Duration::from_secs(10);

/// The average CPU usage over `window`, and the memory usage at its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Usage {
    pub(crate) time: Timestamp,
    pub(crate) window: Duration,
    pub(crate) nanocores: u64,
    pub(crate) memory_bytes: u64,
}

/// The last two samples of one node and of its containers.
#[derive(Debug, Default)]
pub(crate) struct History {
    node: Option<Window>,
    pods: BTreeMap<ObjectKey, BTreeMap<String, Window>>,
}

#[derive(Clone, Copy, Debug)]
struct Window {
    previous: Option<Sample>,
    last: Sample,
}

impl History {
    /// The history after another scrape. Anything absent from the scrape is forgotten.
    pub(crate) fn with_samples(&self, samples: Samples, resolution: Duration) -> Self {
        let pods = samples.pods.into_iter().map(|(pod, containers)| {
            let pod_windows = self.pods.get(&pod);
            let containers = containers.into_iter().map(|(name, sample)| {
                let window = pod_windows.and_then(|containers| containers.get(&name));
                (name, Window::since_start(sample, resolution).unwrap_or_else(|| Window::after(window, sample)))
            });
            (pod, containers.collect())
        });
        Self { node: samples.node.map(|sample| Window::after(self.node.as_ref(), sample)), pods: pods.collect() }
    }

    pub(crate) fn node(&self) -> Option<Usage> {
        self.node?.usage()
    }

    /// The usage of each of the Pod's containers; none unless it is known for all of them.
    pub(crate) fn pod(&self, pod: &ObjectKey) -> Option<Vec<(&str, Usage)>> {
        self.pods.get(pod)?.iter().map(|(name, window)| Some((name.as_str(), window.usage()?))).collect()
    }
}

impl Window {
    /// A new container needs no second scrape: its counter was zero when it started.
    fn since_start(last: Sample, resolution: Duration) -> Option<Self> {
        let age = Duration::try_from(last.time.duration_since(last.start_time)).ok()?;
        let start = Sample { time: last.start_time, cpu_seconds: 0.0, ..last };
        (MIN_CONTAINER_AGE..resolution).contains(&age).then_some(Self { previous: Some(start), last })
    }

    /// Starts at the newest stored sample that is older than `last`, unless the container restarted since. A kubelet
    /// may serve the same cached sample twice.
    fn after(existing: Option<&Self>, last: Sample) -> Self {
        let existing = existing.filter(|existing| last.start_time < existing.last.time);
        let candidates = existing.into_iter().flat_map(|existing| [Some(existing.last), existing.previous]);
        Self { previous: candidates.flatten().find(|sample| sample.time < last.time), last }
    }

    fn usage(&self) -> Option<Usage> {
        let (previous, last) = (self.previous?, self.last);
        if last.start_time < previous.start_time || last.cpu_seconds < previous.cpu_seconds {
            return None;
        }
        let window = last.time.duration_since(previous.time).unsigned_abs();
        let cores = (last.cpu_seconds - previous.cpu_seconds) / window.as_secs_f64();
        Some(Usage { time: last.time, window, nanocores: (cores * 1e9) as u64, memory_bytes: last.memory_bytes as u64 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RESOLUTION: Duration = Duration::from_secs(15);

    /// Start time, time and CPU counter, all in seconds.
    type Reading = (i64, i64, f64);

    fn sample((start, time, cpu_seconds): Reading) -> Sample {
        let at = |seconds| Timestamp::from_second(seconds).unwrap();
        Sample { time: at(time), start_time: at(start), cpu_seconds, memory_bytes: time as f64 }
    }

    fn scrape(history: &History, containers: &[(&str, Reading)]) -> History {
        let containers = containers.iter().map(|(name, reading)| ((*name).to_owned(), sample(*reading))).collect();
        history.with_samples(Samples { node: None, pods: [(ObjectKey::default(), containers)].into() }, RESOLUTION)
    }

    /// Millicores and the window in seconds, after these readings of a container.
    fn rate(readings: &[Reading]) -> Option<(u64, u64)> {
        let history = readings.iter().fold(History::default(), |history, next| scrape(&history, &[("app", *next)]));
        let (_, usage) = history.pod(&ObjectKey::default())?[0];
        Some((usage.nanocores / 1_000_000, usage.window.as_secs()))
    }

    #[test]
    fn a_node_needs_two_samples() {
        let advance = |history: &History, reading| {
            history.with_samples(Samples { node: Some(sample(reading)), ..Samples::default() }, RESOLUTION)
        };
        let first = advance(&History::default(), (0, 100, 10.0));
        assert_eq!(first.node(), None);
        let usage = advance(&first, (0, 120, 40.0)).node().unwrap();
        assert_eq!((usage.nanocores, usage.memory_bytes), (1_500_000_000, 120));
        assert_eq!((usage.time.as_second(), usage.window.as_secs()), (120, 20));
        assert_eq!(advance(&first, (0, 120, 1.0)).node(), None, "the node rebooted");
    }

    #[test]
    fn a_new_container_is_measured_from_its_start() {
        assert_eq!(rate(&[(100, 109, 5.0)]), None);
        assert_eq!(rate(&[(100, 110, 5.0)]), Some((500, 10)));
        assert_eq!(rate(&[(100, 115, 5.0)]), None);
    }

    #[test]
    fn no_rate_spans_a_restart_or_a_counter_reset() {
        assert_eq!(rate(&[(1, 100, 1.0), (110, 115, 4.0)]), None);
        assert_eq!(rate(&[(1, 100, 1.0), (110, 115, 4.0), (110, 130, 19.0)]), Some((1000, 15)));
        assert_eq!(rate(&[(1, 100, 50.0), (103, 115, 3.0)]), Some((250, 12)));
        assert_eq!(rate(&[(1, 100, 50.0), (1, 115, 3.0)]), None);
        assert_eq!(rate(&[(50, 100, 1.0), (40, 115, 3.0)]), None);
    }

    #[test]
    fn a_repeated_sample_preserves_the_rate_and_an_outdated_one_drops_it() {
        assert_eq!(rate(&[(1, 100, 1.0), (1, 100, 1.0)]), None);
        assert_eq!(rate(&[(1, 100, 1.0), (1, 120, 6.0), (1, 120, 6.0)]), Some((250, 20)));
        assert_eq!(rate(&[(1, 100, 1.0), (1, 120, 6.0), (1, 90, 1.0)]), None);
    }

    #[test]
    fn a_pod_is_reported_only_with_all_its_containers() {
        let first = scrape(&History::default(), &[("app", (1, 100, 1.0))]);
        let second = scrape(&first, &[("app", (1, 115, 2.0)), ("sidecar", (114, 115, 1.0))]);
        assert_eq!(second.pod(&ObjectKey::default()), None);
        let third = scrape(&second, &[("app", (1, 130, 3.0)), ("sidecar", (114, 130, 2.0))]);
        assert_eq!(third.pod(&ObjectKey::default()).unwrap().len(), 2);
        assert_eq!(third.with_samples(Samples::default(), RESOLUTION).pod(&ObjectKey::default()), None);
    }
}
