//! Tracks and limits the cost of an evaluation.
//!
//! One unit is about a tenth of a microsecond. Kubernetes' limits are in [`limit`].

use crate::error::Error;
use crate::interrupt::Interrupt;

/// Limits of Kubernetes (`k8s.io/apiserver/pkg/apis/cel`), in units of cost.
pub mod limit {
    /// Of one expression.
    pub const CALL: u64 = 1_000_000;
    /// Of all rules of a custom resource, or of all expressions of a policy's binding, for one request.
    pub const REQUEST: u64 = 10_000_000;
    /// Of the match conditions of a webhook or a policy, for one request.
    pub const MATCH_CONDITIONS: u64 = 2_500_000;
}

/// About the largest request, in bytes.
pub(crate) const LARGEST: u64 = 3 * 1024 * 1024;
/// After how many turns of loops it is asked whether to go on (Kubernetes' `CheckFrequency`).
const CHECK: u32 = 100;

/// Counts cost up to a limit.
#[derive(Debug, Clone)]
pub struct Meter {
    spent: u64,
    /// What was paid for large values, which upstream does not count.
    grown: u64,
    limit: u64,
    interrupt: Interrupt,
    turns: u32,
}

impl Meter {
    /// Nothing spent of `limit`.
    #[must_use]
    pub fn new(limit: u64) -> Self {
        Self { spent: 0, grown: 0, limit, interrupt: Interrupt::default(), turns: 0 }
    }

    /// The same for an evaluation that may be interrupted.
    #[must_use]
    pub fn interrupted_by(self, interrupt: &Interrupt) -> Self {
        Self { interrupt: interrupt.clone(), ..self }
    }

    /// What was spent: as much as upstream counts for the same.
    #[must_use]
    pub fn spent(&self) -> u64 {
        self.spent
    }

    /// Pays for a value of this [weight](crate::Value) if no request could hold it, up to the same limit but apart from what is
    /// [spent](Self::spent). Upstream's prices let such values grow nearly for free, and whoever reads one would do so without end.
    pub(crate) fn grow(&mut self, weight: u64) -> Result<(), Error> {
        self.grown = self.grown.saturating_add(weight.saturating_sub(LARGEST) / 10);
        if self.grown > self.limit { Err(Error::Cost) } else { Ok(()) }
    }

    /// Refused once somebody interrupts: the evaluation ends there.
    pub(crate) fn go_on(&self) -> Result<(), Error> {
        if self.interrupt.is_over() { Err(Error::Interrupted) } else { Ok(()) }
    }

    /// Counts one turn of a loop, and asks from time to time whether to go on.
    pub(crate) fn turn(&mut self) -> Result<(), Error> {
        self.turns = self.turns.wrapping_add(1);
        if self.turns.is_multiple_of(CHECK) { self.go_on() } else { Ok(()) }
    }

    /// Takes `cost`. Refused once more is spent than may be: the evaluation ends there.
    pub fn charge(&mut self, cost: u64) -> Result<(), Error> {
        self.spent = self.spent.saturating_add(cost);
        if self.spent > self.limit { Err(Error::Cost) } else { Ok(()) }
    }
}
