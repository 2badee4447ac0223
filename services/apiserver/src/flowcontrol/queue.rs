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
    pub(super) final_seats: usize,
    /// How long that work takes.
    pub(super) additional_latency: Duration,
}

/// A queue, shared by some flows.
#[derive(Debug)]
pub(super) struct Queue<W> {
    pub(super) waiting: VecDeque<QueueEntry<W>>,
    pub(super) running: usize,
    /// The seats of executing requests.
    pub(super) seats: usize,
    /// The work of waiting requests.
    pub(super) waiting_work: Work,
    /// The virtual start time of the next request.
    pub(super) next_dispatch: Work,
}

/// A waiting request.
#[derive(Debug)]
pub(super) struct QueueEntry<W> {
    pub(super) number: u64,
    pub(super) cost: Cost,
    /// The level's virtual time when the request arrived.
    pub(super) arrived_at: Work,
    pub(super) waiter: W,
}

// === impl Cost ===

impl Cost {
    /// A cost of this many seats, with no work afterwards.
    pub(super) const fn seats(seats: usize) -> Self {
        Self { seats, final_seats: 0, additional_latency: Duration::ZERO }
    }

    /// The seats that it needs.
    pub(super) fn max_seats(self) -> usize {
        self.seats.max(self.final_seats)
    }

    /// The work that it adds to its queue's virtual time.
    pub(super) fn work(self) -> Work {
        work(self.seats, ESTIMATED_DURATION) + work(self.final_seats, self.additional_latency)
    }

    /// The same work, spread over at most `limit` seats.
    pub(super) fn capped(self, limit: usize) -> Self {
        if self.final_seats <= limit || limit == 0 {
            return self;
        }
        Self {
            final_seats: limit,
            additional_latency: self.additional_latency.mul_f64(self.final_seats as f64 / limit as f64),
            ..self
        }
    }
}

pub(super) fn work(seats: usize, time: Duration) -> Work {
    to_work(seats) * to_work(time.as_nanos())
}

pub(super) fn to_work(number: impl TryInto<Work>) -> Work {
    number.try_into().unwrap_or(Work::MAX)
}

// === impl Queue ===

impl<W> Queue<W> {
    /// An empty queue whose first request starts at this virtual time.
    pub(super) fn new(next_dispatch: Work) -> Self {
        Self { waiting: VecDeque::new(), running: 0, seats: 0, waiting_work: 0, next_dispatch }
    }

    pub(super) fn is_busy(&self) -> bool {
        self.running > 0 || !self.waiting.is_empty()
    }

    /// A request cannot start before it arrived, so a queue cannot save up its unused share.
    pub(super) fn clamp_next_dispatch(&mut self) {
        if let Some(oldest) = self.waiting.front() {
            self.next_dispatch = self.next_dispatch.max(oldest.arrived_at);
        }
    }
}
