//! Kubernetes' `workqueue_*` metrics of one controller.

use std::time::Duration;

use metrics::{Counter, Gauge, Histogram, counter, gauge, histogram};

pub(super) struct QueueMetrics {
    pub(super) depth: Gauge,
    /// Counts the keys that were not queued already.
    pub(super) adds: Counter,
    /// Counts every delayed requeue, as in Kubernetes.
    pub(super) retries: Counter,
    pub(super) queue_duration: Histogram,
    pub(super) work_duration: Histogram,
    unfinished_work: Gauge,
    longest_running: Gauge,
}

impl QueueMetrics {
    pub(super) fn new(name: &'static str) -> Self {
        Self {
            depth: gauge!("workqueue_depth", "name" => name),
            adds: counter!("workqueue_adds_total", "name" => name),
            retries: counter!("workqueue_retries_total", "name" => name),
            queue_duration: histogram!("workqueue_queue_duration_seconds", "name" => name),
            work_duration: histogram!("workqueue_work_duration_seconds", "name" => name),
            unfinished_work: gauge!("workqueue_unfinished_work_seconds", "name" => name),
            longest_running: gauge!("workqueue_longest_running_processor_seconds", "name" => name),
        }
    }

    /// Exports the total and the longest age of the reconciliations in flight.
    pub(super) fn set_unfinished(&self, ages: &[Duration]) {
        self.unfinished_work.set(ages.iter().sum::<Duration>());
        self.longest_running.set(ages.iter().max().copied().unwrap_or_default());
    }
}
