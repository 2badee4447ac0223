//! Tracks and smooths a priority level's demand for seats.

use std::time::Duration;

/// The fraction of the smoothed demand retained per period, which gives a half-life of five minutes.
const SMOOTHING: f64 = 0.977;

/// Integrates seat demand over time, for its mean and standard deviation.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Demand {
    since: Duration,
    at: Duration,
    seats: f64,
    most: f64,
    /// The integrals of the seats and of their square.
    sums: (f64, f64),
}

/// The demand of a period.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Period {
    /// Whether any time passed.
    pub(super) lasted: bool,
    pub(super) most: f64,
    pub(super) mean: f64,
    pub(super) deviation: f64,
}

/// The state carried from one period to the next.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Smoothed {
    pub(super) most: usize,
    pub(super) mean: f64,
    pub(super) deviation: f64,
    /// Rises with the demand immediately and decays slowly.
    pub(super) smoothed: f64,
}

// === impl Demand ===

impl Demand {
    /// Sets the demand from `now` on.
    pub(super) fn set(&mut self, now: Duration, seats: usize) {
        self.pass(now);
        self.seats = seats as f64;
        self.most = self.most.max(self.seats);
    }

    fn pass(&mut self, now: Duration) {
        let passed = now.saturating_sub(self.at).as_secs_f64();
        self.sums.0 += self.seats * passed;
        self.sums.1 += self.seats * self.seats * passed;
        self.at = self.at.max(now);
    }

    /// Ends a period and begins the next.
    pub(super) fn end(&mut self, now: Duration) -> Period {
        self.pass(now);
        let lasted = self.at.saturating_sub(self.since).as_secs_f64();
        let mean = if lasted > 0.0 { self.sums.0 / lasted } else { 0.0 };
        let variance = if lasted > 0.0 { self.sums.1 / lasted - mean * mean } else { 0.0 };
        let period = Period { lasted: lasted > 0.0, most: self.most, mean, deviation: variance.max(0.0).sqrt() };
        *self = Self { since: self.at, at: self.at, seats: self.seats, most: self.seats, sums: (0.0, 0.0) };
        period
    }
}

// === impl Smoothed ===

impl Smoothed {
    pub(super) fn add(&mut self, period: Period) {
        self.most = period.most.round() as usize;
        if period.lasted {
            (self.mean, self.deviation) = (period.mean, period.deviation);
            let envelope = period.mean + period.deviation;
            self.smoothed = envelope.max(SMOOTHING * self.smoothed + (1.0 - SMOOTHING) * envelope);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn period_statistics_are_time_weighted() {
        let at = Duration::from_secs;
        let mut demand = Demand::default();
        demand.set(at(0), 2);
        demand.set(at(3), 6);
        // Three seconds of 2 and one of 6: the mean is 3, the mean square of the difference 3.
        let period = demand.end(at(4));
        assert_eq!((period.most, period.mean), (6.0, 3.0));
        assert!((period.deviation - 3f64.sqrt()).abs() < 1e-9, "{period:?}");
        // The next period starts with the current demand.
        assert_eq!(demand.end(at(5)), Period { lasted: true, most: 6.0, mean: 6.0, deviation: 0.0 });
        assert!(!demand.end(at(5)).lasted);
    }

    #[test]
    fn demand_decays_slowly() {
        let mut smoothed = Smoothed::default();
        let period = |mean: f64| Period { lasted: true, most: mean, mean, deviation: 0.0 };
        smoothed.add(period(100.0));
        assert_eq!(smoothed.smoothed, 100.0);
        // Thirty periods of ten seconds.
        (0..30).for_each(|_| smoothed.add(period(0.0)));
        assert!((49.0..51.0).contains(&smoothed.smoothed), "{smoothed:?}");
    }
}
