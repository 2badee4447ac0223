//! The highest sum of the components' resident memory. Their own peaks fall at different times, and add up to more.

use std::{
    sync::{Arc, Mutex, PoisonError},
    thread,
    time::Duration,
};

const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

/// Samples processes until dropped. It has its own thread, since the load generator's may be busy.
pub(super) struct PeakSampler(Arc<Mutex<Vec<f64>>>);

impl PeakSampler {
    pub(super) fn start(pids: Vec<i32>) -> Self {
        let highest = Arc::new(Mutex::new(Vec::<f64>::new()));
        let shared = Arc::downgrade(&highest);
        thread::spawn(move || {
            while let Some(highest) = shared.upgrade() {
                let sample: Vec<f64> = pids.iter().map(|pid| resident_mib(*pid).unwrap_or(0.0)).collect();
                let mut highest = highest.lock().unwrap_or_else(PoisonError::into_inner);
                if sample.iter().sum::<f64>() > highest.iter().sum::<f64>() {
                    *highest = sample;
                }
                drop(highest);
                thread::sleep(SAMPLE_INTERVAL);
            }
        });
        Self(highest)
    }

    /// Each process's MiB in the highest sample since the previous call; empty if there has been none.
    pub(super) fn take(&self) -> Vec<f64> {
        std::mem::take(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// `None` if the process has exited. Unlike `smaps_rollup`, `status` does not walk the page tables.
fn resident_mib(pid: i32) -> Option<f64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let kib = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?.split_whitespace().next()?;
    Some(kib.parse::<f64>().ok()? / 1024.0)
}
