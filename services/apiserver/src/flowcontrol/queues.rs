//! Fair queuing within a priority level, as in Kubernetes' queue sets.
//!
//! A request joins the shortest queue of its flow's hand. All non-empty queues advance equally in seat-seconds, and the
//! request with the earliest virtual finish time is dispatched first. Its duration is estimated, and corrected when it
//! finishes.
//!
//! The module is pure: callers pass in the time since the level was created. Invariants:
//! - the seats in use belong to executing or lingering requests, and each is returned once;
//! - a waiting request is in exactly one queue until it is dispatched or cancelled;
//! - the next request never waits while there are enough seats for it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::time::Duration;

use super::deck::Deck;
use super::demand::{Demand, PeriodStats};
use super::queue::{Cost, ESTIMATED_DURATION, Queue, QueueEntry, Work, to_work, work};

/// How requests that cannot be dispatched immediately are handled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum QueuingPolicy {
    /// Every request is dispatched immediately.
    Exempt,
    /// Requests without a free seat are rejected.
    Reject,
    /// Requests without a free seat wait in shuffle-sharded queues of this maximum length.
    Queue(Deck, usize),
}

/// A request that waits for a seat.
pub(super) trait Waiter {
    /// Called when the request gets its seat.
    fn on_dispatch(self, seat: Seat);
}

/// The seats held by a request. The holder must return them to [`Queues::finish`].
#[derive(Debug, Clone, Copy)]
pub(super) struct Seat {
    queue: Option<usize>,
    cost: Cost,
    started_at: Duration,
}

/// A request's entry in a queue.
#[derive(Debug, Clone, Copy)]
pub(super) struct Ticket {
    queue: usize,
    number: u64,
}

/// The outcome for an arriving request.
#[derive(Debug)]
pub(super) enum Arrival {
    /// It is dispatched immediately.
    Dispatched(Seat),
    /// It was queued, and may already have left the queue.
    Queued(Ticket),
    /// There is no seat, and no queue.
    Rejected,
    /// There is no seat, and its queue is full.
    QueueFull,
}

/// The queues of a level, and its seats.
#[derive(Debug)]
pub(super) struct Queues<W> {
    policy: QueuingPolicy,
    /// The seat limit.
    limit: usize,
    /// The queues with waiting or executing requests, by index. An idle queue has no state, and a level may specify
    /// millions of them.
    queues: BTreeMap<usize, Queue<W>>,
    /// The virtual time: each busy queue's progress.
    virtual_time: Work,
    now: Duration,
    /// The queue that was served last.
    last_dispatched: usize,
    arrivals: usize,
    next_ticket: u64,
    waiting: usize,
    /// The seats that waiting requests need.
    waiting_seats: usize,
    running: usize,
    /// Seats in use.
    seats_in_use: usize,
    /// Seats still held by finished requests, with their release times.
    lingering: BinaryHeap<Reverse<(Duration, usize)>>,
    demand: Demand,
}

// === impl Seat ===

impl Seat {
    /// When the request started executing.
    pub(super) fn started_at(self) -> Duration {
        self.started_at
    }

    /// How many seats it has.
    pub(super) fn seats(self) -> usize {
        self.cost.max_seats()
    }
}

// === impl Queues ===

impl<W: Waiter> Queues<W> {
    pub(super) fn new(policy: QueuingPolicy, limit: usize) -> Self {
        Self {
            policy,
            limit,
            queues: BTreeMap::new(),
            virtual_time: 0,
            now: Duration::ZERO,
            last_dispatched: 0,
            arrivals: 0,
            next_ticket: 0,
            waiting: 0,
            waiting_seats: 0,
            running: 0,
            seats_in_use: 0,
            lingering: BinaryHeap::new(),
            demand: Demand::default(),
        }
    }

    /// Updates the queuing policy and the seat limit. Waiting and executing requests are unaffected.
    pub(super) fn configure(&mut self, now: Duration, policy: QueuingPolicy, limit: usize) {
        self.advance(now);
        (self.policy, self.limit) = (policy, limit);
        self.dispatch();
    }

    /// Handles an arriving request. `waiter` is called only if the request has to wait.
    pub(super) fn arrive(&mut self, now: Duration, hash: u64, cost: Cost, waiter: impl FnOnce() -> W) -> Arrival {
        self.advance(now);
        let QueuingPolicy::Queue(deck, max_length) = self.policy else {
            if !self.has_seats_for(cost) {
                return Arrival::Rejected;
            }
            return Arrival::Dispatched(self.take_seats(None, cost));
        };
        let index = self.choose_queue(deck, hash);
        let length = self.queues.get(&index).map_or(0, |queue| queue.waiting.len());
        if self.seats_in_use >= self.limit && length >= max_length {
            return Arrival::QueueFull;
        }
        let arrived_at = self.virtual_time;
        if self.waiting == 0 && self.seats_in_use < self.limit && self.has_seats_for(cost) {
            // The request passes through its queue without waiting.
            self.modify_queue(index, |queue| queue.next_dispatch = queue.next_dispatch.max(arrived_at));
            self.last_dispatched = index;
            return Arrival::Dispatched(self.start_from_queue(index, cost.capped(self.limit)));
        }
        let number = self.next_ticket;
        self.next_ticket += 1;
        self.waiting += 1;
        self.waiting_seats += cost.max_seats();
        self.modify_queue(index, |queue| {
            queue.waiting_work += cost.work();
            queue.waiting.push_back(QueueEntry { number, cost, arrived_at, waiter: waiter() });
            queue.clamp_next_dispatch();
        });
        self.update_demand();
        self.dispatch();
        Arrival::Queued(Ticket { queue: index, number })
    }

    /// Removes a waiting request. Returns false if it was already dispatched.
    pub(super) fn cancel(&mut self, now: Duration, ticket: Ticket) -> bool {
        self.advance(now);
        let waiting = self.queues.get(&ticket.queue).map(|queue| &queue.waiting);
        let at = waiting.and_then(|waiting| waiting.iter().position(|entry| entry.number == ticket.number));
        let Some(at) = at else { return false };
        self.dequeue(ticket.queue, at);
        self.modify_queue(ticket.queue, Queue::clamp_next_dispatch);
        self.remove_if_idle(ticket.queue);
        self.update_demand();
        // The request behind it may be small enough to fit.
        self.dispatch();
        true
    }

    /// Finishes a request.
    pub(super) fn finish(&mut self, now: Duration, seat: Seat) {
        self.advance(now);
        self.running -= 1;
        let Seat { queue, cost, started_at } = seat;
        if let Some(index) = queue {
            let elapsed = now.saturating_sub(started_at);
            self.modify_queue(index, |queue| {
                queue.running -= 1;
                queue.seats -= cost.max_seats();
                queue.next_dispatch += work(cost.seats, elapsed) - work(cost.seats, ESTIMATED_DURATION);
                queue.clamp_next_dispatch();
            });
            self.remove_if_idle(index);
        }
        if cost.additional_latency.is_zero() {
            self.seats_in_use -= cost.max_seats();
            self.update_demand();
        } else {
            self.lingering.push(Reverse((now + cost.additional_latency, cost.max_seats())));
        }
        self.dispatch();
    }

    /// Advances time.
    pub(super) fn tick(&mut self, now: Duration) {
        self.advance(now);
        self.dispatch();
    }

    /// When the next tick is needed, because a request is waiting for seats that become free then.
    pub(super) fn next_expiry(&self) -> Option<Duration> {
        let Reverse((expiry, _)) = self.lingering.peek()?;
        (self.waiting > 0).then_some(*expiry)
    }

    /// The queues with waiting or executing requests, by index.
    pub(super) fn busy_queues(&self) -> &BTreeMap<usize, Queue<W>> {
        &self.queues
    }

    /// The number of queues that the policy specifies.
    pub(super) fn specified_queues(&self) -> usize {
        if let QueuingPolicy::Queue(deck, _) = self.policy { deck.size() } else { 0 }
    }

    /// The number of waiting requests.
    pub(super) fn waiting(&self) -> usize {
        self.waiting
    }

    /// The number of executing requests.
    pub(super) fn running(&self) -> usize {
        self.running
    }

    /// Whether there are no requests.
    pub(super) fn is_idle(&self) -> bool {
        self.waiting == 0 && self.running == 0
    }

    /// The demand since the previous call.
    pub(super) fn take_demand(&mut self, now: Duration) -> PeriodStats {
        self.advance(now);
        self.demand.end_period(now)
    }

    /// The least loaded queue of the hand.
    fn choose_queue(&mut self, deck: Deck, hash: u64) -> usize {
        let first = self.arrivals;
        self.arrivals = self.arrivals.wrapping_add(1);
        // Ties go to the first queue, and the starting point rotates, so that overlapping hands do not favour one
        // queue.
        let waiting_work = |index: &usize| self.queues.get(index).map_or(0, |queue| queue.waiting_work);
        deck.deal(hash).iter_from(first).min_by_key(waiting_work).unwrap_or_default()
    }

    /// Whether there are enough free seats for the request. One that is wider than the level's limit may run alone.
    fn has_seats_for(&self, cost: Cost) -> bool {
        let seats = cost.max_seats();
        match self.policy {
            QueuingPolicy::Exempt => true,
            _ if seats > self.limit => self.running == 0,
            _ => self.seats_in_use + seats <= self.limit,
        }
    }

    /// Dispatches requests while they fit.
    fn dispatch(&mut self) {
        while self.waiting > 0 && self.seats_in_use < self.limit {
            let Some(index) = self.next_queue() else { return };
            let Some(cost) = self.queues[&index].waiting.front().map(|next| next.cost) else { return };
            if !self.has_seats_for(cost) {
                return;
            }
            let Some(next) = self.dequeue(index, 0) else { return };
            self.last_dispatched = index;
            let seat = self.start_from_queue(index, next.cost.capped(self.limit));
            next.waiter.on_dispatch(seat);
        }
    }

    /// The queue whose first request has the earliest virtual finish time. Ties go to the first queue after the one
    /// served last.
    fn next_queue(&self) -> Option<usize> {
        let in_turn = self.queues.range(self.last_dispatched + 1..).chain(self.queues.range(..=self.last_dispatched));
        let finish_times = in_turn
            .filter_map(|(index, queue)| Some((*index, queue.next_dispatch + queue.waiting.front()?.cost.work())));
        finish_times.min_by_key(|(_, finish_time)| *finish_time).map(|(index, _)| index)
    }

    fn dequeue(&mut self, index: usize, at: usize) -> Option<QueueEntry<W>> {
        let entry = self.modify_queue(index, |queue| {
            queue.waiting.remove(at).inspect(|entry| queue.waiting_work -= entry.cost.work())
        })?;
        self.waiting -= 1;
        self.waiting_seats -= entry.cost.max_seats();
        Some(entry)
    }

    /// Starts executing a request from a queue.
    fn start_from_queue(&mut self, index: usize, cost: Cost) -> Seat {
        self.modify_queue(index, |queue| {
            queue.running += 1;
            queue.seats += cost.max_seats();
            queue.next_dispatch += cost.work();
            queue.clamp_next_dispatch();
        });
        self.take_seats(Some(index), cost)
    }

    fn take_seats(&mut self, queue: Option<usize>, cost: Cost) -> Seat {
        self.running += 1;
        self.seats_in_use += cost.max_seats();
        self.update_demand();
        Seat { queue, cost, started_at: self.now }
    }

    /// Modifies a queue. One that was idle starts at the current virtual time.
    fn modify_queue<R>(&mut self, index: usize, f: impl FnOnce(&mut Queue<W>) -> R) -> R {
        f(self.queues.entry(index).or_insert_with(|| Queue::new(self.virtual_time)))
    }

    fn remove_if_idle(&mut self, index: usize) {
        if self.queues.get(&index).is_some_and(|queue| !queue.is_busy()) {
            self.queues.remove(&index);
        }
    }

    fn update_demand(&mut self) {
        self.demand.set(self.now, self.seats_in_use + self.waiting_seats);
    }

    /// Advances time to `now` and releases expired lingering seats.
    fn advance(&mut self, now: Duration) {
        while let Some(Reverse((expiry, seats))) = self.lingering.peek().copied()
            && expiry <= now
        {
            self.lingering.pop();
            self.advance_virtual_time(expiry);
            self.seats_in_use -= seats;
            self.update_demand();
        }
        self.advance_virtual_time(now);
    }

    fn advance_virtual_time(&mut self, now: Duration) {
        let elapsed = now.saturating_sub(self.now);
        if !self.queues.is_empty() && !elapsed.is_zero() {
            let seats = (self.seats_in_use + self.waiting_seats).min(self.limit);
            self.virtual_time += work(seats, elapsed) / to_work(self.queues.len());
        }
        self.now = self.now.max(now);
    }
}
