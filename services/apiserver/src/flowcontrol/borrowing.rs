//! Lends the seats of idle priority levels to busy ones.

/// The minimum target, so that every level gets a share of the surplus.
const MIN_TARGET: f64 = 0.001;
/// The tolerance for floating-point comparisons.
const EPSILON: f64 = 1e-7;

/// A level's bounds and target.
#[derive(Debug, Clone, Copy)]
pub(super) struct Bounds {
    /// The lower bound.
    pub(super) min_seats: f64,
    /// The upper bound.
    pub(super) max_seats: f64,
    /// Seats are allocated in proportion to this.
    pub(super) target: f64,
}

// === impl Bounds ===

impl Bounds {
    /// The level's allocation when every level gets this fraction of its target.
    fn seats_at(&self, fraction: f64) -> f64 {
        (fraction * self.target.max(MIN_TARGET)).min(self.max_seats).max(self.min_seats)
    }

    /// The fractions at which the allocation leaves its lower bound and reaches its upper bound.
    fn breakpoints(&self) -> [f64; 2] {
        let target = self.target.max(MIN_TARGET);
        [self.min_seats / target, self.max_seats / target]
    }
}

/// Divides `total` seats, and also returns the fraction of its target that each unconstrained level gets. Returns
/// `None` if the bounds cannot be satisfied.
pub(super) fn allocate_seats(total: f64, levels: &[Bounds]) -> Option<(Vec<f64>, f64)> {
    let sum = |fraction: f64| levels.iter().map(|bounds| bounds.seats_at(fraction)).sum::<f64>();
    let mut breakpoints: Vec<f64> = levels.iter().flat_map(Bounds::breakpoints).collect();
    breakpoints.sort_by(f64::total_cmp);
    let (first, last) = (*breakpoints.first()?, *breakpoints.last()?);
    if sum(first) > total + EPSILON || sum(last) < total - EPSILON {
        return None;
    }
    // The sum is linear between two breakpoints.
    let mut fraction = first;
    for next in breakpoints {
        let (low, high) = (sum(fraction), sum(next));
        if high >= total {
            if high > low {
                fraction += (next - fraction) * ((total - low) / (high - low)).clamp(0.0, 1.0);
            }
            break;
        }
        fraction = next;
    }
    Some((levels.iter().map(|bounds| bounds.seats_at(fraction)).collect(), fraction))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// The guarantees of upstream's allocation algorithm.
        #[test]
        fn divides_seats_within_bounds(
            levels in proptest::collection::vec((0.0..4.0f64, 0.0..2.0f64, 0.0..3.0f64), 1..9),
            position in 0.0..1.0f64,
        ) {
            let levels: Vec<Bounds> = levels
                .into_iter()
                .map(|(min, above, headroom)| Bounds { min_seats: min, target: min + above, max_seats: min + headroom })
                .collect();
            let (low, high): (f64, f64) = (levels.iter().map(|c| c.min_seats).sum(), levels.iter().map(|c| c.max_seats).sum());
            let total = low + (high - low) * position;
            let (seats, fraction) = allocate_seats(total, &levels).unwrap();
            prop_assert!((seats.iter().sum::<f64>() - total).abs() < 1e-6);
            for (bounds, seats) in levels.iter().zip(seats) {
                let fair = fraction * bounds.target.max(MIN_TARGET);
                let expected = if fair <= bounds.min_seats { bounds.min_seats } else { fair.min(bounds.max_seats) };
                prop_assert!((seats - expected).abs() < 1e-9, "{bounds:?} got {seats} at {fraction}");
            }
        }
    }

    #[test]
    fn reports_infeasible_bounds() {
        let bounds = Bounds { min_seats: 2.0, target: 3.0, max_seats: 4.0 };
        assert!(allocate_seats(1.0, &[bounds]).is_none());
        assert!(allocate_seats(5.0, &[bounds]).is_none());
        assert_eq!(allocate_seats(4.0, &[bounds]).unwrap().0, [4.0]);
    }
}
