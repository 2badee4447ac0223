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
    pub(super) most: f64,
    /// Seats are allocated in proportion to this.
    pub(super) target: f64,
}

// === impl Bounds ===

impl Bounds {
    /// The level's allocation when every level gets this fraction of its target.
    fn at(&self, part: f64) -> f64 {
        (part * self.target.max(MIN_TARGET)).min(self.most).max(self.min_seats)
    }

    /// The fractions at which the allocation leaves its lower bound and reaches its upper bound.
    fn breakpoints(&self) -> [f64; 2] {
        let target = self.target.max(MIN_TARGET);
        [self.min_seats / target, self.most / target]
    }
}

/// Divides `total` seats, and also returns the fraction of its target that each unconstrained level gets. Returns
/// `None` if the bounds cannot be satisfied.
pub(super) fn divide(total: f64, claims: &[Bounds]) -> Option<(Vec<f64>, f64)> {
    let sum = |part: f64| claims.iter().map(|bounds| bounds.at(part)).sum::<f64>();
    let mut bends: Vec<f64> = claims.iter().flat_map(Bounds::breakpoints).collect();
    bends.sort_by(f64::total_cmp);
    let (first, last) = (*bends.first()?, *bends.last()?);
    if sum(first) > total + EPSILON || sum(last) < total - EPSILON {
        return None;
    }
    // The sum is linear between two breakpoints.
    let mut part = first;
    for next in bends {
        let (low, high) = (sum(part), sum(next));
        if high >= total {
            if high > low {
                part += (next - part) * ((total - low) / (high - low)).clamp(0.0, 1.0);
            }
            break;
        }
        part = next;
    }
    Some((claims.iter().map(|bounds| bounds.at(part)).collect(), part))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// The guarantees of upstream's allocation algorithm.
        #[test]
        fn divides_seats_within_bounds(
            claims in proptest::collection::vec((0.0..4.0f64, 0.0..2.0f64, 0.0..3.0f64), 1..9),
            whole in 0.0..1.0f64,
        ) {
            let claims: Vec<Bounds> = claims
                .into_iter()
                .map(|(min, above, more)| Bounds { min_seats: min, target: min + above, most: min + more })
                .collect();
            let (low, high): (f64, f64) = (claims.iter().map(|c| c.min_seats).sum(), claims.iter().map(|c| c.most).sum());
            let total = low + (high - low) * whole;
            let (seats, part) = divide(total, &claims).unwrap();
            prop_assert!((seats.iter().sum::<f64>() - total).abs() < 1e-6);
            for (bounds, seats) in claims.iter().zip(seats) {
                let fair = part * bounds.target.max(MIN_TARGET);
                let expected = if fair <= bounds.min_seats { bounds.min_seats } else { fair.min(bounds.most) };
                prop_assert!((seats - expected).abs() < 1e-9, "{bounds:?} got {seats} at {part}");
            }
        }
    }

    #[test]
    fn reports_infeasible_bounds() {
        let bounds = Bounds { min_seats: 2.0, target: 3.0, most: 4.0 };
        assert!(divide(1.0, &[bounds]).is_none());
        assert!(divide(5.0, &[bounds]).is_none());
        assert_eq!(divide(4.0, &[bounds]).unwrap().0, [4.0]);
    }
}
