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
use std::collections::BinaryHeap;
use std::time::Duration;

use super::deck::Deck;
use super::demand::{Demand, Period};
use super::queue::{Cost, ESTIMATED_DURATION, Queue, Waiting, Work, signed, work};

/// How requests that cannot be dispatched immediately are handled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rule {
    /// Every request is dispatched immediately.
    Exempt,
    /// They are rejected.
    Reject,
    /// They wait in queues of this length.
    Queue(Deck, usize),
}

/// A request that waits for a seat.
pub(super) trait Waiter {
    /// Called when the request gets its seat.
    fn seated(self, seat: Seat);
}

/// The seats held by a request. The holder must return them to [`Queues::finish`].
#[derive(Debug, Clone, Copy)]
pub(super) struct Seat {
    queue: Option<usize>,
    cost: Cost,
    since: Duration,
}

/// A place in a queue.
#[derive(Debug, Clone, Copy)]
pub(super) struct Ticket {
    queue: usize,
    number: u64,
}

/// The outcome for an arriving request.
#[derive(Debug)]
pub(super) enum Arrival {
    /// It is dispatched immediately.
    Seated(Seat),
    /// It was queued, and may already have left the queue.
    Waits(Ticket),
    /// There is no seat, and no queue.
    Rejected,
    /// There is no seat, and its queue is full.
    Full,
}

/// The queues of a level, and its seats.
#[derive(Debug)]
pub(super) struct Queues<W> {
    rule: Rule,
    /// The seat limit.
    limit: usize,
    queues: Vec<Queue<W>>,
    /// The number of queues with waiting or executing requests.
    busy: usize,
    /// The virtual time: each busy queue's progress.
    progress: Work,
    now: Duration,
    /// The queue that was served last.
    last: usize,
    arrived: usize,
    tickets: u64,
    waiting: usize,
    /// The seats that waiting requests need.
    wanted: usize,
    running: usize,
    /// Seats in use.
    taken: usize,
    /// Seats still held by finished requests, with their release times.
    lingering: BinaryHeap<Reverse<(Duration, usize)>>,
    demand: Demand,
}

// === impl Seat ===

impl Seat {
    /// When the request started executing.
    pub(super) fn since(self) -> Duration {
        self.since
    }

    /// How many seats it has.
    pub(super) fn seats(self) -> usize {
        self.cost.most()
    }
}

// === impl Queues ===

impl<W: Waiter> Queues<W> {
    pub(super) fn new(rule: Rule, limit: usize) -> Self {
        let mut queues = Self {
            rule,
            limit,
            queues: Vec::new(),
            busy: 0,
            progress: 0,
            now: Duration::ZERO,
            last: 0,
            arrived: 0,
            tickets: 0,
            waiting: 0,
            wanted: 0,
            running: 0,
            taken: 0,
            lingering: BinaryHeap::new(),
            demand: Demand::default(),
        };
        queues.fit();
        queues
    }

    /// Updates the queuing rule and the seat limit. Waiting and executing requests are unaffected.
    pub(super) fn configure(&mut self, now: Duration, rule: Rule, limit: usize) {
        self.pass(now);
        (self.rule, self.limit) = (rule, limit);
        self.fit();
        self.serve();
    }

    /// Handles an arriving request. `waiter` is called only if the request has to wait.
    pub(super) fn arrive(&mut self, now: Duration, hash: u64, cost: Cost, waiter: impl FnOnce() -> W) -> Arrival {
        self.pass(now);
        let Rule::Queue(deck, length) = self.rule else {
            if !self.fits(cost) {
                return Arrival::Rejected;
            }
            return Arrival::Seated(self.seat(None, cost));
        };
        let index = self.choose(deck, hash);
        if self.taken >= self.limit && self.queues[index].waiting.len() >= length {
            return Arrival::Full;
        }
        let arrived_at = self.progress;
        if !self.queues[index].is_busy() {
            self.queues[index].next = arrived_at;
        }
        if self.waiting == 0 && self.taken < self.limit && self.fits(cost) {
            // The request passes through its queue without waiting.
            let queue = &mut self.queues[index];
            queue.next = queue.next.max(arrived_at);
            self.last = index;
            return Arrival::Seated(self.begin(index, cost.within(self.limit)));
        }
        let number = self.tickets;
        self.tickets += 1;
        self.waiting += 1;
        self.wanted += cost.most();
        self.change(index, |queue| {
            queue.load += cost.work();
            queue.waiting.push_back(Waiting { number, cost, arrived_at, waiter: waiter() });
            queue.bound();
        });
        self.note();
        self.serve();
        Arrival::Waits(Ticket { queue: index, number })
    }

    /// Removes a waiting request. Returns false if it was already dispatched.
    pub(super) fn leave(&mut self, now: Duration, ticket: Ticket) -> bool {
        self.pass(now);
        let waiting = self.queues.get(ticket.queue).map(|queue| &queue.waiting);
        let at = waiting.and_then(|waiting| waiting.iter().position(|one| one.number == ticket.number));
        let Some(at) = at else { return false };
        self.take_out(ticket.queue, at);
        self.change(ticket.queue, Queue::bound);
        self.note();
        self.fit();
        // The request behind it may be small enough to fit.
        self.serve();
        true
    }

    /// Finishes a request.
    pub(super) fn finish(&mut self, now: Duration, seat: Seat) {
        self.pass(now);
        self.running -= 1;
        let Seat { queue, cost, since } = seat;
        if let Some(index) = queue {
            let took = now.saturating_sub(since);
            self.change(index, |queue| {
                queue.running -= 1;
                queue.seats -= cost.most();
                queue.next += work(cost.seats, took) - work(cost.seats, ESTIMATED_DURATION);
                queue.bound();
            });
        }
        if cost.lingers.is_zero() {
            self.taken -= cost.most();
            self.note();
        } else {
            self.lingering.push(Reverse((now + cost.lingers, cost.most())));
        }
        self.fit();
        self.serve();
    }

    /// Advances time.
    pub(super) fn tick(&mut self, now: Duration) {
        self.pass(now);
        self.serve();
    }

    /// When the next tick is needed, because a request is waiting for seats that become free then.
    pub(super) fn alarm(&self) -> Option<Duration> {
        let Reverse((until, _)) = self.lingering.peek()?;
        (self.waiting > 0).then_some(*until)
    }

    /// The queues themselves.
    pub(super) fn each(&self) -> &[Queue<W>] {
        &self.queues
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
    pub(super) fn demand(&mut self, now: Duration) -> Period {
        self.pass(now);
        self.demand.end(now)
    }

    /// The least loaded queue of the hand.
    fn choose(&mut self, deck: Deck, hash: u64) -> usize {
        let first = self.arrived;
        self.arrived = self.arrived.wrapping_add(1);
        // Ties go to the first queue, and the starting point rotates, so that overlapping hands do not favour one
        // queue.
        deck.deal(hash).from(first).min_by_key(|index| self.queues[*index].load).unwrap_or_default()
    }

    /// Whether the request fits. One that is larger than the level's limit may run alone.
    fn fits(&self, cost: Cost) -> bool {
        let seats = cost.most();
        match self.rule {
            Rule::Exempt => true,
            _ if seats > self.limit => self.running == 0,
            _ => self.taken + seats <= self.limit,
        }
    }

    /// Dispatches requests while they fit.
    fn serve(&mut self) {
        while self.waiting > 0 && self.taken < self.limit {
            let Some(index) = self.next() else { return };
            let Some(cost) = self.queues[index].waiting.front().map(|next| next.cost) else { return };
            if !self.fits(cost) {
                return;
            }
            let Some(next) = self.take_out(index, 0) else { return };
            self.last = index;
            let seat = self.begin(index, next.cost.within(self.limit));
            next.waiter.seated(seat);
        }
    }

    /// The queue whose first request has the earliest virtual finish time. Ties go to the first queue after the one
    /// served last.
    fn next(&self) -> Option<usize> {
        let count = self.queues.len();
        let round = (1..=count).map(|step| (self.last + step) % count);
        let ends = round.filter_map(|index| {
            let queue = &self.queues[index];
            Some((index, queue.next + queue.waiting.front()?.cost.work()))
        });
        ends.min_by_key(|(_, end)| *end).map(|(index, _)| index)
    }

    fn take_out(&mut self, index: usize, at: usize) -> Option<Waiting<W>> {
        let taken =
            self.change(index, |queue| queue.waiting.remove(at).inspect(|one| queue.load -= one.cost.work()))?;
        self.waiting -= 1;
        self.wanted -= taken.cost.most();
        Some(taken)
    }

    /// Starts executing a request from a queue.
    fn begin(&mut self, index: usize, cost: Cost) -> Seat {
        self.change(index, |queue| {
            queue.running += 1;
            queue.seats += cost.most();
            queue.next += cost.work();
            queue.bound();
        });
        self.seat(Some(index), cost)
    }

    fn seat(&mut self, queue: Option<usize>, cost: Cost) -> Seat {
        self.running += 1;
        self.taken += cost.most();
        self.note();
        Seat { queue, cost, since: self.now }
    }

    /// Modifies a queue and maintains the count of busy queues.
    fn change<R>(&mut self, index: usize, act: impl FnOnce(&mut Queue<W>) -> R) -> R {
        let queue = &mut self.queues[index];
        let before = queue.is_busy();
        let result = act(queue);
        let after = queue.is_busy();
        self.busy = self.busy + usize::from(after) - usize::from(before);
        result
    }

    /// Adjusts the number of queues. Surplus queues are removed from the end once they are empty.
    fn fit(&mut self) {
        let wanted = if let Rule::Queue(deck, _) = self.rule { deck.size() } else { 0 };
        while self.queues.len() > wanted && self.queues.last().is_some_and(|queue| !queue.is_busy()) {
            self.queues.pop();
        }
        while self.queues.len() < wanted {
            self.queues.push(Queue::new());
        }
    }

    fn note(&mut self) {
        self.demand.set(self.now, self.taken + self.wanted);
    }

    /// Advances time to `now` and releases expired lingering seats.
    fn pass(&mut self, now: Duration) {
        while let Some(Reverse((until, seats))) = self.lingering.peek().copied()
            && until <= now
        {
            self.lingering.pop();
            self.advance(until);
            self.taken -= seats;
            self.note();
        }
        self.advance(now);
    }

    fn advance(&mut self, now: Duration) {
        let passed = now.saturating_sub(self.now);
        if self.busy > 0 && !passed.is_zero() {
            let seats = (self.taken + self.wanted).min(self.limit);
            self.progress += work(seats, passed) / signed(self.busy);
        }
        self.now = self.now.max(now);
    }
}
