//! A running priority level: its queues behind a briefly held lock, and the requests that wait for seats.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use jiff::Timestamp;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::demand::PeriodStats;
use super::queue::Cost;
use super::queues::{Arrival, Queues, QueuingPolicy, Seat, Ticket, Waiter};
use super::retry::RetryAfter;
use crate::types::RequestInfo;

/// The queues and seats of a priority level, which survive changes to its object.
pub(super) struct Level {
    /// Its object's name.
    pub(super) name: String,
    counters: Counters,
    /// Computes Retry-After for rejected requests.
    retry: RetryAfter,
    state: Mutex<State>,
    started: Instant,
    /// The runtime for timers. A request may be dropped on a thread whose own runtime is shutting down.
    runtime: Handle,
}

/// Request counters since the level was created.
#[derive(Default)]
struct Counters {
    /// Requests that were dispatched, immediately or after waiting.
    dispatched: AtomicUsize,
    rejected: AtomicUsize,
    /// Requests that were queued, and of these, those that were dispatched and those that timed out.
    queued: AtomicUsize,
    dequeued: AtomicUsize,
    timed_out: AtomicUsize,
}

/// A waiting request, as shown by the debug endpoints.
#[derive(Debug, Default)]
pub(super) struct WaitingRequest {
    /// Its FlowSchema.
    pub(super) schema: String,
    /// Its flow distinguisher.
    pub(super) flow: String,
    pub(super) user: String,
    pub(super) info: RequestInfo,
    pub(super) arrived_at: Timestamp,
}

/// A request that waits for a seat, and the channel that notifies it.
#[derive(Debug)]
pub(super) struct WaitHandle {
    pub(super) request: WaitingRequest,
    seat: oneshot::Sender<Seat>,
}

struct State {
    queues: Queues<WaitHandle>,
    /// Whether a timer is set for the next lingering seat to be released.
    timer_set: bool,
}

/// Why a request gets no seat, using upstream's reasons.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RejectReason {
    QueueFull,
    ConcurrencyLimit,
    TimeOut,
}

/// A queued request. Dropping it leaves the queue and returns any seat that was just assigned.
struct QueuedRequest<'l> {
    level: &'l Arc<Level>,
    ticket: Ticket,
    seat: oneshot::Receiver<Seat>,
}

impl Waiter for WaitHandle {
    fn on_dispatch(self, seat: Seat) {
        // A request that stopped waiting has already removed its ticket, under the same lock.
        let _ = self.seat.send(seat);
    }
}

// === impl RejectReason ===

impl RejectReason {
    /// The `reason` label of its metric.
    pub(super) fn reason(self) -> &'static str {
        match self {
            Self::QueueFull => "queue-full",
            Self::ConcurrencyLimit => "concurrency-limit",
            Self::TimeOut => "time-out",
        }
    }
}

// === impl Level ===

impl Level {
    /// A level with these seats. Must be called within the runtime that lives as long as the server.
    pub(super) fn new(name: &str, policy: QueuingPolicy, seats: usize) -> Arc<Self> {
        Arc::new(Self {
            name: name.to_owned(),
            counters: Counters::default(),
            retry: RetryAfter::default(),
            state: Mutex::new(State { queues: Queues::new(policy, seats), timer_set: false }),
            started: Instant::now(),
            runtime: Handle::current(),
        })
    }

    /// Updates the queuing policy and the seat limit.
    pub(super) fn configure(self: &Arc<Self>, policy: QueuingPolicy, seats: usize) {
        self.with_queues(|queues, now| queues.configure(now, policy, seats));
    }

    /// Whether it has no requests.
    pub(super) fn is_idle(&self) -> bool {
        self.state.lock().queues.is_idle()
    }

    /// Inspects its queues.
    pub(super) fn inspect<R>(&self, f: impl FnOnce(&Queues<WaitHandle>) -> R) -> R {
        f(&self.state.lock().queues)
    }

    /// The numbers of dispatched, rejected, timed-out and cancelled requests, given that `waiting` are still queued.
    pub(super) fn request_counts(&self, waiting: usize) -> [usize; 4] {
        let Counters { dispatched, rejected, queued, dequeued, timed_out } = &self.counters;
        let [dispatched, rejected, queued, dequeued, timed_out] =
            [dispatched, rejected, queued, dequeued, timed_out].map(|counter| counter.load(Ordering::Relaxed));
        [dispatched, rejected, timed_out, queued.saturating_sub(dequeued + timed_out + waiting)]
    }

    /// Its demand since the previous call.
    pub(super) fn take_demand(self: &Arc<Self>) -> PeriodStats {
        self.with_queues(|queues, now| queues.take_demand(now))
    }

    /// Records a rejection and returns the Retry-After in seconds.
    pub(super) fn record_rejection(&self) -> i32 {
        self.retry.record_rejection(i64::try_from(self.started.elapsed().as_secs()).unwrap_or(i64::MAX))
    }

    /// Acquires a seat, waiting no longer than `deadline`, and returns it with the wait time. `request` and `on_wait`
    /// are called if the request has to wait, and their results are held while it does.
    pub(super) async fn acquire_seats<W>(
        self: &Arc<Self>,
        hash: u64,
        cost: Cost,
        deadline: Instant,
        request: impl FnOnce() -> WaitingRequest,
        on_wait: impl FnOnce() -> W,
    ) -> Result<(Seat, Duration), RejectReason> {
        let (mut seat, mut arrived_at) = (None, Duration::ZERO);
        let arrival = self.with_queues(|queues, now| {
            arrived_at = now;
            queues.arrive(now, hash, cost, || {
                let (sender, receiver) = oneshot::channel();
                seat = Some(receiver);
                WaitHandle { request: request(), seat: sender }
            })
        });
        let increment = |counter: &AtomicUsize| _ = counter.fetch_add(1, Ordering::Relaxed);
        let counters = &self.counters;
        match (arrival, seat) {
            (Arrival::Dispatched(seat), _) => {
                increment(&counters.dispatched);
                Ok((seat, Duration::ZERO))
            }
            (Arrival::Queued(ticket), Some(seat)) => {
                increment(&counters.queued);
                let _wait_guard = on_wait();
                let mut waiting = QueuedRequest { level: self, ticket, seat };
                match timeout_at(deadline, &mut waiting.seat).await {
                    Ok(Ok(seat)) => {
                        increment(&counters.dequeued);
                        increment(&counters.dispatched);
                        Ok((seat, seat.started_at().saturating_sub(arrived_at)))
                    }
                    _ => {
                        increment(&counters.timed_out);
                        Err(RejectReason::TimeOut)
                    }
                }
            }
            (arrival, _) => {
                increment(&counters.rejected);
                Err(if matches!(arrival, Arrival::QueueFull) {
                    RejectReason::QueueFull
                } else {
                    RejectReason::ConcurrencyLimit
                })
            }
        }
    }

    /// Releases a seat and returns how long it was held.
    pub(super) fn release_seat(self: &Arc<Self>, seat: Seat) -> Duration {
        self.with_queues(|queues, now| {
            queues.finish(now, seat);
            now.saturating_sub(seat.started_at())
        })
    }

    /// Operates on the queues, and sets a timer if a request is waiting for lingering seats.
    fn with_queues<R>(self: &Arc<Self>, f: impl FnOnce(&mut Queues<WaitHandle>, Duration) -> R) -> R {
        let mut state = self.state.lock();
        let result = f(&mut state.queues, self.started.elapsed());
        let expiry = state.queues.next_expiry().filter(|_| !state.timer_set);
        state.timer_set |= expiry.is_some();
        drop(state);
        if let Some(expiry) = expiry {
            self.runtime.spawn(self.clone().run_timer(expiry));
        }
        result
    }

    async fn run_timer(self: Arc<Self>, mut expiry: Duration) {
        loop {
            sleep_until(self.started + expiry).await;
            let mut state = self.state.lock();
            state.queues.tick(self.started.elapsed());
            match state.queues.next_expiry() {
                Some(next) => expiry = next,
                None => {
                    state.timer_set = false;
                    return;
                }
            }
        }
    }
}

// === impl QueuedRequest ===

impl Drop for QueuedRequest<'_> {
    fn drop(&mut self) {
        let Self { level, ticket, seat } = self;
        if !level.with_queues(|queues, now| queues.cancel(now, *ticket))
            && let Ok(seat) = seat.try_recv()
        {
            level.release_seat(seat);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::poll;

    use super::*;
    use crate::flowcontrol::deck::Deck;

    const ONE_SEAT: Cost = Cost::seats(1);

    fn level(seats: usize) -> Arc<Level> {
        Level::new("l", QueuingPolicy::Queue(Deck::new(4, 1), 2), seats)
    }

    async fn acquire_seats(level: &Arc<Level>, timeout: u64) -> Result<Seat, RejectReason> {
        let seat = level
            .acquire_seats(0, ONE_SEAT, Instant::now() + Duration::from_secs(timeout), WaitingRequest::default, || ())
            .await;
        seat.map(|(seat, _)| seat)
    }

    #[tokio::test(start_paused = true)]
    async fn rejects_after_the_queue_timeout() {
        let level = level(1);
        let seat = acquire_seats(&level, 0).await.unwrap();
        let started = Instant::now();
        assert_eq!(acquire_seats(&level, 5).await.unwrap_err(), RejectReason::TimeOut);
        assert_eq!(started.elapsed().as_secs(), 5);
        level.release_seat(seat);
        assert!(level.is_idle());
    }

    #[tokio::test(start_paused = true)]
    async fn full_queues_reject() {
        let level = level(1);
        let _seat = acquire_seats(&level, 0).await.unwrap();
        let (mut first, mut second) = (pin!(acquire_seats(&level, 9)), pin!(acquire_seats(&level, 9)));
        assert!(poll!(&mut first).is_pending() && poll!(&mut second).is_pending());
        assert_eq!(acquire_seats(&level, 9).await.unwrap_err(), RejectReason::QueueFull);
        let unqueued = Level::new("s", QueuingPolicy::Reject, 1);
        let _seat = acquire_seats(&unqueued, 0).await.unwrap();
        assert_eq!(acquire_seats(&unqueued, 9).await.unwrap_err(), RejectReason::ConcurrencyLimit);
    }

    #[tokio::test(start_paused = true)]
    async fn cancelled_request_releases_its_slot() {
        let level = level(1);
        let seat = acquire_seats(&level, 0).await.unwrap();
        let mut cancelled = Box::pin(acquire_seats(&level, 60));
        let mut assigned = Box::pin(acquire_seats(&level, 60));
        let mut last = pin!(acquire_seats(&level, 60));
        assert!(poll!(&mut cancelled).is_pending() && poll!(&mut assigned).is_pending());
        // This request stops waiting, so the next one is served.
        drop(cancelled);
        assert!(poll!(&mut last).is_pending());
        level.release_seat(seat);
        // This request was assigned a seat but never received it.
        drop(assigned);
        let seat = last.await.unwrap();
        level.release_seat(seat);
        assert!(level.is_idle());
    }

    #[tokio::test(start_paused = true)]
    async fn lingering_seats_are_released_on_time() {
        let level = level(1);
        let cost = Cost { seats: 1, final_seats: 1, additional_latency: Duration::from_secs(2) };
        let started = Instant::now();
        let (seat, _) = level.acquire_seats(0, cost, started, WaitingRequest::default, || ()).await.unwrap();
        level.release_seat(seat);
        acquire_seats(&level, 60).await.unwrap();
        assert!((2.0..2.1).contains(&started.elapsed().as_secs_f64()), "{:?}", started.elapsed());
    }
}
