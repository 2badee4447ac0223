//! The request durations as Prometheus native histograms, whose buckets grow exponentially.

use std::collections::BTreeMap;
use std::sync::Arc;

use metrics::Label;
use parking_lot::Mutex;

/// The name of the only metric that has them.
pub(super) const NAME: &str = "apiserver_request_duration_seconds";
/// Each power of two has 2³ buckets, which is the resolution of upstream's growth factor of 1.1.
pub(super) const SCHEMA: i32 = 3;
/// Shorter durations count as zero, which limits a series to about 300 buckets.
pub(super) const ZERO_THRESHOLD: f64 = 1.0 / (1 << 20) as f64;

/// The names and values of a series' labels, sorted.
pub(super) type Labels = Vec<(String, String)>;

static SERIES: Mutex<BTreeMap<Labels, Arc<Mutex<Buckets>>>> = Mutex::new(BTreeMap::new());

#[derive(Debug, Clone, Default)]
pub(super) struct Buckets {
    pub(super) sum: f64,
    pub(super) zeros: u64,
    /// Bucket `i` counts the values in (bⁱ⁻¹, bⁱ], where b is 2 to the power of 1/8.
    pub(super) counts: BTreeMap<i32, u64>,
}

impl Buckets {
    pub(super) fn record(&mut self, seconds: f64) {
        self.sum += seconds;
        if seconds <= ZERO_THRESHOLD {
            self.zeros += 1;
        } else {
            *self.counts.entry((seconds.log2() * f64::from(1 << SCHEMA)).ceil() as i32).or_default() += 1;
        }
    }
}

/// The series with these labels.
pub(super) fn series(labels: &[Label]) -> Arc<Mutex<Buckets>> {
    let mut labels = Labels::from_iter(labels.iter().map(|label| (label.key().to_owned(), label.value().to_owned())));
    labels.sort();
    SERIES.lock().entry(labels).or_default().clone()
}

/// A copy of all series.
pub(super) fn snapshot() -> BTreeMap<Labels, Buckets> {
    SERIES.lock().iter().map(|(labels, buckets)| (labels.clone(), buckets.lock().clone())).collect()
}
