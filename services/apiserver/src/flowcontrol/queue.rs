//! One queue of a priority level, and the cost of its requests.

use std::collections::VecDeque;
use std::time::Duration;

/// The assumed duration of a request until the real one is known.
pub(super) const ESTIMATED_DURATION: Duration = Duration::from_millis(3);

/// Seats times nanoseconds. Never overflows.
pub(super) type Work = i128;

/// The estimated cost of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Cost {
    /// Seats while it executes.
    pub(super) seats: usize,
    /// Seats for the work that follows its completion.
    pub(super) after: usize,
    /// How long that work takes.
    pub(super) lingers: Duration,
}

/// A queue, shared by some flows.
#[derive(Debug)]
pub(super) struct Queue<W> {
    pub(super) waiting: VecDeque<Waiting<W>>,
    pub(super) running: usize,
    /// The seats of executing requests.
    pub(super) seats: usize,
    /// The work of waiting requests.
    pub(super) load: Work,
    /// The virtual start time of the next request.
    pub(super) next: Work,
}

/// A waiting request.
#[derive(Debug)]
pub(super) struct Waiting<W> {
    pub(super) number: u64,
    pub(super) cost: Cost,
    /// The level's progress when it arrived.
    pub(super) arrived_at: Work,
    pub(super) waiter: W,
}

// === impl Cost ===

impl Cost {
    /// A cost of this many seats, with no work afterwards.
    pub(super) const fn seats(seats: usize) -> Self {
        Self { seats, after: 0, lingers: Duration::ZERO }
    }

    /// The seats that it needs.
    pub(super) fn most(self) -> usize {
        self.seats.max(self.after)
    }

    /// The work that it adds to its queue's virtual time.
    pub(super) fn work(self) -> Work {
        work(self.seats, ESTIMATED_DURATION) + work(self.after, self.lingers)
    }

    /// The same work, spread over at most `limit` seats.
    pub(super) fn within(self, limit: usize) -> Self {
        if self.after <= limit || limit == 0 {
            return self;
        }
        Self { after: limit, lingers: self.lingers.mul_f64(self.after as f64 / limit as f64), ..self }
    }
}

pub(super) fn work(seats: usize, time: Duration) -> Work {
    signed(seats) * signed(time.as_nanos())
}

pub(super) fn signed(number: impl TryInto<Work>) -> Work {
    number.try_into().unwrap_or(Work::MAX)
}

// === impl Queue ===

impl<W> Queue<W> {
    pub(super) fn new() -> Self {
        Self { waiting: VecDeque::new(), running: 0, seats: 0, load: 0, next: 0 }
    }

    pub(super) fn is_busy(&self) -> bool {
        self.running > 0 || !self.waiting.is_empty()
    }

    /// A request cannot start before it arrived, so a queue cannot save up its unused share.
    pub(super) fn bound(&mut self) {
        if let Some(oldest) = self.waiting.front() {
            self.next = self.next.max(oldest.arrived_at);
        }
    }
}
