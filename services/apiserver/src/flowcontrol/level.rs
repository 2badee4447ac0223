//! A running priority level: its queues behind a briefly held lock, and the requests that wait for seats.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use jiff::Timestamp;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::demand::Period;
use super::queue::Cost;
use super::queues::{Arrival, Queues, Rule, Seat, Ticket, Waiter};
use super::retry::Retry;
use crate::contract::RequestInfo;

/// The queues and seats of a priority level, which survive changes to its object.
pub(super) struct Level {
    /// Its object's name.
    pub(super) name: String,
    counted: Counters,
    /// Computes Retry-After for rejected requests.
    retry: Retry,
    state: Mutex<State>,
    started: Instant,
    /// The runtime for timers. A request may be dropped on a thread whose own runtime is shutting down.
    runtime: Handle,
}

/// Request counters since the level was created.
#[derive(Default)]
struct Counters {
    /// Requests that were dispatched, immediately or after waiting.
    served: AtomicUsize,
    rejected: AtomicUsize,
    /// Requests that were queued, and of these, those that were dispatched and those that timed out.
    queued: AtomicUsize,
    called: AtomicUsize,
    late: AtomicUsize,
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
struct Waiting<'l> {
    level: &'l Arc<Level>,
    ticket: Ticket,
    seat: oneshot::Receiver<Seat>,
}

impl Waiter for WaitHandle {
    fn seated(self, seat: Seat) {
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
    pub(super) fn new(name: &str, rule: Rule, seats: usize) -> Arc<Self> {
        Arc::new(Self {
            name: name.to_owned(),
            counted: Counters::default(),
            retry: Retry::default(),
            state: Mutex::new(State { queues: Queues::new(rule, seats), timer_set: false }),
            started: Instant::now(),
            runtime: Handle::current(),
        })
    }

    /// Updates the queuing rule and the seat limit.
    pub(super) fn configure(self: &Arc<Self>, rule: Rule, seats: usize) {
        self.with(|queues, now| queues.configure(now, rule, seats));
    }

    /// Whether it has no requests.
    pub(super) fn is_idle(&self) -> bool {
        self.state.lock().queues.is_idle()
    }

    /// Inspects its queues.
    pub(super) fn inspect<R>(&self, see: impl FnOnce(&Queues<WaitHandle>) -> R) -> R {
        see(&self.state.lock().queues)
    }

    /// The numbers of dispatched, rejected, timed-out and cancelled requests, given that `waiting` are still queued.
    pub(super) fn tally(&self, waiting: usize) -> [usize; 4] {
        let Counters { served, rejected, queued, called, late } = &self.counted;
        let [served, rejected, queued, called, late] =
            [served, rejected, queued, called, late].map(|count| count.load(Ordering::Relaxed));
        [served, rejected, late, queued.saturating_sub(called + late + waiting)]
    }

    /// Its demand since the previous call.
    pub(super) fn demand(self: &Arc<Self>) -> Period {
        self.with(|queues, now| queues.demand(now))
    }

    /// Records a rejection and returns the Retry-After in seconds.
    pub(super) fn rejected(&self) -> i32 {
        self.retry.rejected(i64::try_from(self.started.elapsed().as_secs()).unwrap_or(i64::MAX))
    }

    /// Acquires a seat, waiting no longer than `until`, and returns it with the wait time. `request` and `waits` are
    /// called if the request has to wait, and their results are held while it does.
    pub(super) async fn acquire_seats<W>(
        self: &Arc<Self>,
        hash: u64,
        cost: Cost,
        until: Instant,
        request: impl FnOnce() -> WaitingRequest,
        waits: impl FnOnce() -> W,
    ) -> Result<(Seat, Duration), RejectReason> {
        let (mut seat, mut arrived_at) = (None, Duration::ZERO);
        let arrival = self.with(|queues, now| {
            arrived_at = now;
            queues.arrive(now, hash, cost, || {
                let (sender, receiver) = oneshot::channel();
                seat = Some(receiver);
                WaitHandle { request: request(), seat: sender }
            })
        });
        let count = |what: &AtomicUsize| _ = what.fetch_add(1, Ordering::Relaxed);
        let counted = &self.counted;
        match (arrival, seat) {
            (Arrival::Seated(seat), _) => {
                count(&counted.served);
                Ok((seat, Duration::ZERO))
            }
            (Arrival::Waits(ticket), Some(seat)) => {
                count(&counted.queued);
                let _waits = waits();
                let mut waiting = Waiting { level: self, ticket, seat };
                match timeout_at(until, &mut waiting.seat).await {
                    Ok(Ok(seat)) => {
                        count(&counted.called);
                        count(&counted.served);
                        Ok((seat, seat.since().saturating_sub(arrived_at)))
                    }
                    _ => {
                        count(&counted.late);
                        Err(RejectReason::TimeOut)
                    }
                }
            }
            (arrival, _) => {
                count(&counted.rejected);
                Err(if matches!(arrival, Arrival::Full) {
                    RejectReason::QueueFull
                } else {
                    RejectReason::ConcurrencyLimit
                })
            }
        }
    }

    /// Releases a seat and returns how long it was held.
    pub(super) fn release_seat(self: &Arc<Self>, seat: Seat) -> Duration {
        self.with(|queues, now| {
            queues.finish(now, seat);
            now.saturating_sub(seat.since())
        })
    }

    /// Operates on the queues, and sets a timer if a request is waiting for lingering seats.
    fn with<R>(self: &Arc<Self>, act: impl FnOnce(&mut Queues<WaitHandle>, Duration) -> R) -> R {
        let mut state = self.state.lock();
        let result = act(&mut state.queues, self.started.elapsed());
        let alarm = state.queues.alarm().filter(|_| !state.timer_set);
        state.timer_set |= alarm.is_some();
        drop(state);
        if let Some(alarm) = alarm {
            self.runtime.spawn(self.clone().run_timer(alarm));
        }
        result
    }

    async fn run_timer(self: Arc<Self>, mut alarm: Duration) {
        loop {
            sleep_until(self.started + alarm).await;
            let mut state = self.state.lock();
            state.queues.tick(self.started.elapsed());
            match state.queues.alarm() {
                Some(next) => alarm = next,
                None => {
                    state.timer_set = false;
                    return;
                }
            }
        }
    }
}

// === impl Waiting ===

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let Self { level, ticket, seat } = self;
        if !level.with(|queues, now| queues.leave(now, *ticket))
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

    const ONE: Cost = Cost::seats(1);

    fn level(seats: usize) -> Arc<Level> {
        Level::new("l", Rule::Queue(Deck::new(4, 1), 2), seats)
    }

    async fn acquire_seats(level: &Arc<Level>, timeout: u64) -> Result<Seat, RejectReason> {
        let seat = level
            .acquire_seats(0, ONE, Instant::now() + Duration::from_secs(timeout), WaitingRequest::default, || ())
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
        let strict = Level::new("s", Rule::Reject, 1);
        let _seat = acquire_seats(&strict, 0).await.unwrap();
        assert_eq!(acquire_seats(&strict, 9).await.unwrap_err(), RejectReason::ConcurrencyLimit);
    }

    #[tokio::test(start_paused = true)]
    async fn cancelled_request_releases_its_slot() {
        let level = level(1);
        let seat = acquire_seats(&level, 0).await.unwrap();
        let mut gone = Box::pin(acquire_seats(&level, 60));
        let mut given = Box::pin(acquire_seats(&level, 60));
        let mut last = pin!(acquire_seats(&level, 60));
        assert!(poll!(&mut gone).is_pending() && poll!(&mut given).is_pending());
        // This request stops waiting, so the next one is served.
        drop(gone);
        assert!(poll!(&mut last).is_pending());
        level.release_seat(seat);
        // This request was assigned a seat but never received it.
        drop(given);
        let seat = last.await.unwrap();
        level.release_seat(seat);
        assert!(level.is_idle());
    }

    #[tokio::test(start_paused = true)]
    async fn lingering_seats_are_released_on_time() {
        let level = level(1);
        let cost = Cost { seats: 1, after: 1, lingers: Duration::from_secs(2) };
        let started = Instant::now();
        let (seat, _) = level.acquire_seats(0, cost, started, WaitingRequest::default, || ()).await.unwrap();
        level.release_seat(seat);
        acquire_seats(&level, 60).await.unwrap();
        assert!((2.0..2.1).contains(&started.elapsed().as_secs_f64()), "{:?}", started.elapsed());
    }
}
