//! Tracks and limits the cost of an evaluation.
//!
//! One unit is about a tenth of a microsecond. Kubernetes' limits are in [`limit`].

use crate::error::Error;
use crate::interrupt::Interrupt;

/// Kubernetes' cost limits (`k8s.io/apiserver/pkg/apis/cel`).
pub mod limit {
    /// The limit for one expression.
    pub const CALL: u64 = 1_000_000;
    /// The limit per request for all rules of a custom resource, or all expressions of a policy binding.
    pub const REQUEST: u64 = 10_000_000;
    /// The limit per request for the match conditions of a webhook or policy.
    pub const MATCH_CONDITIONS: u64 = 2_500_000;
}

/// The approximate maximum request size, in bytes.
pub(crate) const MAX_REQUEST_SIZE: u64 = 3 * 1024 * 1024;
/// The number of loop iterations between interrupt checks (Kubernetes' `CheckFrequency`).
const CHECK_FREQUENCY: u32 = 100;

/// Counts cost up to a limit.
#[derive(Debug, Clone)]
pub struct Meter {
    spent: u64,
    /// The cost charged for large values, which upstream does not count.
    size_cost: u64,
    limit: u64,
    interrupt: Interrupt,
    iterations: u32,
}

impl Meter {
    /// Creates a meter with this limit.
    #[must_use]
    pub fn new(limit: u64) -> Self {
        Self { spent: 0, size_cost: 0, limit, interrupt: Interrupt::default(), iterations: 0 }
    }

    /// Makes the evaluation interruptible.
    #[must_use]
    pub fn interrupted_by(self, interrupt: &Interrupt) -> Self {
        Self { interrupt: interrupt.clone(), ..self }
    }

    /// The cost so far, as upstream counts it.
    #[must_use]
    pub fn spent(&self) -> u64 {
        self.spent
    }

    /// Charges for a value of this [weight](crate::Value) if it exceeds the maximum request size. This cost has the
    /// same limit, but is counted separately from [`Self::spent`]. Upstream's costs let such values grow almost for
    /// free, and traversing one would never finish.
    pub(crate) fn charge_size(&mut self, weight: u64) -> Result<(), Error> {
        self.size_cost = self.size_cost.saturating_add(weight.saturating_sub(MAX_REQUEST_SIZE) / 10);
        if self.size_cost > self.limit { Err(Error::Cost) } else { Ok(()) }
    }

    /// Fails if the evaluation was interrupted, which aborts it.
    pub(crate) fn check_interrupt(&self) -> Result<(), Error> {
        if self.interrupt.is_cancelled() { Err(Error::Interrupted) } else { Ok(()) }
    }

    /// Counts one loop iteration, and periodically checks for an interrupt.
    pub(crate) fn count_iteration(&mut self) -> Result<(), Error> {
        self.iterations = self.iterations.wrapping_add(1);
        if self.iterations.is_multiple_of(CHECK_FREQUENCY) { self.check_interrupt() } else { Ok(()) }
    }

    /// Charges `cost`. Fails once the limit is exceeded, which aborts the evaluation.
    pub fn charge(&mut self, cost: u64) -> Result<(), Error> {
        self.spent = self.spent.saturating_add(cost);
        if self.spent > self.limit { Err(Error::Cost) } else { Ok(()) }
    }
}
