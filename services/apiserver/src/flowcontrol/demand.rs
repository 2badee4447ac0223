//! Tracks and smooths a priority level's demand for seats.

use std::time::Duration;

/// The fraction of the smoothed demand retained per period, which gives a half-life of five minutes.
const SMOOTHING: f64 = 0.977;

/// Integrates seat demand over time, for its mean and standard deviation.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Demand {
    period_start: Duration,
    updated_at: Duration,
    seats: f64,
    max_seats: f64,
    /// The integrals of the seats and of their square.
    sums: (f64, f64),
}

/// The demand of a period.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct PeriodStats {
    /// Whether any time passed.
    pub(super) has_duration: bool,
    pub(super) max_seats: f64,
    pub(super) mean: f64,
    pub(super) deviation: f64,
}

/// The state carried from one period to the next.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct SmoothedDemand {
    pub(super) max_seats: usize,
    pub(super) mean: f64,
    pub(super) deviation: f64,
    /// Rises with the demand immediately and decays slowly.
    pub(super) smoothed: f64,
}

// === impl Demand ===

impl Demand {
    /// Sets the demand from `now` on.
    pub(super) fn set(&mut self, now: Duration, seats: usize) {
        self.advance(now);
        self.seats = seats as f64;
        self.max_seats = self.max_seats.max(self.seats);
    }

    fn advance(&mut self, now: Duration) {
        let elapsed = now.saturating_sub(self.updated_at).as_secs_f64();
        self.sums.0 += self.seats * elapsed;
        self.sums.1 += self.seats * self.seats * elapsed;
        self.updated_at = self.updated_at.max(now);
    }

    /// Ends a period and begins the next.
    pub(super) fn end_period(&mut self, now: Duration) -> PeriodStats {
        self.advance(now);
        let seconds = self.updated_at.saturating_sub(self.period_start).as_secs_f64();
        let mean = if seconds > 0.0 { self.sums.0 / seconds } else { 0.0 };
        let variance = if seconds > 0.0 { self.sums.1 / seconds - mean * mean } else { 0.0 };
        let period = PeriodStats {
            has_duration: seconds > 0.0,
            max_seats: self.max_seats,
            mean,
            deviation: variance.max(0.0).sqrt(),
        };
        *self = Self {
            period_start: self.updated_at,
            updated_at: self.updated_at,
            seats: self.seats,
            max_seats: self.seats,
            sums: (0.0, 0.0),
        };
        period
    }
}

// === impl SmoothedDemand ===

impl SmoothedDemand {
    pub(super) fn add(&mut self, period: PeriodStats) {
        self.max_seats = period.max_seats.round() as usize;
        if period.has_duration {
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
        let secs = Duration::from_secs;
        let mut demand = Demand::default();
        demand.set(secs(0), 2);
        demand.set(secs(3), 6);
        // Three seconds at 2 seats and one at 6: the mean is 3 and the variance is 3.
        let period = demand.end_period(secs(4));
        assert_eq!((period.max_seats, period.mean), (6.0, 3.0));
        assert!((period.deviation - 3f64.sqrt()).abs() < 1e-9, "{period:?}");
        // The next period starts with the current demand.
        assert_eq!(
            demand.end_period(secs(5)),
            PeriodStats { has_duration: true, max_seats: 6.0, mean: 6.0, deviation: 0.0 }
        );
        assert!(!demand.end_period(secs(5)).has_duration);
    }

    #[test]
    fn demand_decays_slowly() {
        let mut smoothed = SmoothedDemand::default();
        let period = |mean: f64| PeriodStats { has_duration: true, max_seats: mean, mean, deviation: 0.0 };
        smoothed.add(period(100.0));
        assert_eq!(smoothed.smoothed, 100.0);
        // Thirty periods of ten seconds.
        (0..30).for_each(|_| smoothed.add(period(0.0)));
        assert!((49.0..51.0).contains(&smoothed.smoothed), "{smoothed:?}");
    }
}
