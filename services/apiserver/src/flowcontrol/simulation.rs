//! Runs the scenarios of upstream's queue set tests on a simulated clock, with upstream's tolerances for fairness.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use super::deck::Deck;
use super::queue::Cost;
use super::queues::{Arrival, Queues, QueuingPolicy, Seat, Waiter};

const SECOND: Duration = Duration::from_secs(1);
const NANOSECOND: Duration = Duration::from_nanos(1);

/// Threads that repeatedly send a request, wait for the response and pause.
#[derive(Clone, Copy)]
struct Client {
    hash: u64,
    threads: usize,
    calls: usize,
    cost: Cost,
    duration: Duration,
    /// The time from the start of one call to the next.
    interval: Duration,
    /// Half of the threads start halfway through and make half as many calls.
    split: bool,
}

#[derive(Clone, Copy)]
struct Call {
    client: usize,
    /// The number of calls that its thread has left.
    remaining: usize,
}

enum Event {
    Call(Call),
    Done(Seat),
    Tick,
}

struct TestWaiter {
    call: Call,
    dispatched: Rc<RefCell<Vec<(Call, Seat)>>>,
}

impl Waiter for TestWaiter {
    fn on_dispatch(self, seat: Seat) {
        self.dispatched.borrow_mut().push((self.call, seat));
    }
}

struct Scenario {
    queues: Queues<TestWaiter>,
    clients: Vec<Client>,
    events: BTreeMap<(Duration, usize), Event>,
    scheduled: usize,
    dispatched: Rc<RefCell<Vec<(Call, Seat)>>>,
    /// When each client's requests started executing.
    start_times: Vec<Vec<Duration>>,
    rejected: usize,
}

impl Client {
    fn new(hash: u64, threads: usize, calls: usize, think_time: Duration) -> Self {
        let cost = Cost { seats: 1, final_seats: 1, additional_latency: Duration::ZERO };
        Self { hash, threads, calls, cost, duration: SECOND, interval: SECOND + think_time, split: false }
    }

    fn seats(self, seats: usize) -> Self {
        Self { cost: Cost { seats, ..self.cost }, ..self }
    }

    /// The seats its threads would use if they never waited.
    fn demand(&self, all_threads: bool) -> f64 {
        let threads = if self.split && !all_threads { self.threads / 2 } else { self.threads };
        (threads * self.cost.seats) as f64 * self.duration.as_secs_f64() / self.interval.as_secs_f64()
    }
}

impl Scenario {
    fn run(policy: QueuingPolicy, limit: usize, clients: &[Client], until: Duration) -> Self {
        let mut scenario = Self {
            queues: Queues::new(policy, limit),
            clients: clients.to_vec(),
            events: BTreeMap::new(),
            scheduled: 0,
            dispatched: Rc::default(),
            start_times: vec![Vec::new(); clients.len()],
            rejected: 0,
        };
        for (client, config) in clients.iter().enumerate() {
            for thread in 0..config.threads {
                let late = config.split && thread >= config.threads / 2;
                let offset = NANOSECOND * u32::try_from(90 * thread + 20 * client).unwrap();
                let start = if late { until / 2 + offset } else { offset };
                let remaining = if late { config.calls / 2 } else { config.calls };
                scenario.schedule(start, Event::Call(Call { client, remaining }));
            }
        }
        while let Some(((now, _), event)) = scenario.events.pop_first() {
            scenario.handle(now, event);
        }
        assert!(scenario.queues.is_idle());
        scenario
    }

    fn schedule(&mut self, when: Duration, event: Event) {
        self.scheduled += 1;
        self.events.insert((when, self.scheduled), event);
    }

    fn handle(&mut self, now: Duration, event: Event) {
        match event {
            Event::Call(Call { remaining: 0, .. }) => {}
            Event::Call(call) => {
                let Client { hash, cost, .. } = self.clients[call.client];
                let dispatched = self.dispatched.clone();
                match self.queues.arrive(now, hash, cost, || TestWaiter { call, dispatched }) {
                    Arrival::Dispatched(seat) => self.dispatched.borrow_mut().push((call, seat)),
                    Arrival::Queued(_) => {}
                    Arrival::Rejected | Arrival::QueueFull => self.rejected += 1,
                }
            }
            Event::Done(seat) => self.queues.finish(now, seat),
            Event::Tick => self.queues.tick(now),
        }
        for (Call { client, remaining }, seat) in self.dispatched.take() {
            let Client { duration, interval, .. } = self.clients[client];
            self.start_times[client].push(now);
            self.schedule(now + interval, Event::Call(Call { client, remaining: remaining - 1 }));
            self.schedule(now + duration, Event::Done(seat));
        }
        if let Some(expiry) = self.queues.next_expiry() {
            self.schedule(expiry, Event::Tick);
        }
    }

    /// The seats that each client had on average between two times.
    fn averages(&self, from: Duration, to: Duration) -> Vec<f64> {
        let average = |(client, started): (&Client, &Vec<Duration>)| {
            let overlap =
                |started: &Duration| (*started + client.duration).min(to).saturating_sub((*started).max(from));
            let time: Duration = started.iter().map(overlap).sum();
            client.cost.seats as f64 * time.as_secs_f64() / (to - from).as_secs_f64()
        };
        self.clients.iter().zip(&self.start_times).map(average).collect()
    }
}

/// The max-min fair allocation for these demands.
fn fair_shares(demands: &[f64], mut seats: f64) -> Vec<f64> {
    let mut ascending: Vec<usize> = (0..demands.len()).collect();
    ascending.sort_by(|a, b| demands[*a].total_cmp(&demands[*b]));
    let mut shares = vec![0.0; demands.len()];
    for (served, client) in ascending.into_iter().enumerate() {
        shares[client] = demands[client].min(seats / (demands.len() - served) as f64);
        seats -= shares[client];
    }
    shares
}

fn is_close(got: &[f64], expected: &[f64], margin: f64) -> bool {
    // The tolerance covers the nanosecond offsets between thread starts.
    got.iter().zip(expected).all(|(got, expected)| (got - expected).abs() <= margin * expected + 1e-6)
}

fn queuing(queues: usize, length: usize, hand_size: usize) -> QueuingPolicy {
    QueuingPolicy::Queue(Deck::new(queues, hand_size), length)
}

#[test]
fn allocation_is_max_min_fair() {
    let almost_second = SECOND - NANOSECOND;
    let (a, b) = (1001001001, 2002002002);
    let wide = |hash| Client::new(hash, 15, 21, almost_second).seats(2);
    let scenarios = [
        ("one client", queuing(9, 8, 3), 1, vec![Client::new(a, 1, 21, Duration::ZERO)], 20, 0.0),
        (
            "a hand of one",
            queuing(9, 8, 1),
            4,
            vec![Client::new(a, 8, 20, almost_second), Client::new(b, 8, 20, almost_second)],
            50,
            0.01,
        ),
        (
            "a hand of three",
            queuing(8, 16, 3),
            4,
            vec![Client::new(400900100100, 8, 30, almost_second), Client::new(300900200200, 8, 30, almost_second)],
            60,
            0.03,
        ),
        (
            "equal shares despite different demands",
            queuing(9, 8, 1),
            4,
            vec![Client::new(a, 8, 20, SECOND), Client::new(b, 7, 30, SECOND / 2)],
            40,
            0.01,
        ),
        (
            "one client needs less than its share",
            queuing(9, 6, 1),
            3,
            vec![Client::new(a, 4, 20, almost_second), Client::new(b, 2, 20, almost_second)],
            20,
            0.01,
        ),
        (
            "different widths",
            queuing(64, 13, 7),
            6,
            vec![
                Client::new(10010010010010, 13, 10, almost_second),
                Client::new(20020020020020, 7, 10, almost_second).seats(2),
            ],
            20,
            0.155,
        ),
        (
            "wider than the level",
            queuing(64, 35, 7),
            6,
            vec![
                wide(40040040040040),
                wide(50050050050050),
                wide(60060060060060),
                wide(70070070070070),
                wide(90090090090090).seats(7),
            ],
            400,
            0.35,
        ),
    ];
    for (name, policy, limit, clients, seconds, margin) in scenarios {
        let until = SECOND * seconds;
        let scenario = Scenario::run(policy, limit, &clients, until);
        let demands: Vec<f64> = clients.iter().map(|client| client.demand(true)).collect();
        let (got, expected) = (scenario.averages(Duration::ZERO, until), fair_shares(&demands, limit as f64));
        assert!(is_close(&got, &expected, margin), "{name}: {got:?}, not {expected:?}");
        assert_eq!(scenario.rejected, 0, "{name}");
    }
}

#[test]
fn seats_are_held_for_the_additional_latency() {
    let half = SECOND / 2;
    // Think time, additional latency, final seats, the level's seats, clients, and each client's expected share.
    let scenarios = [
        (SECOND, Duration::ZERO, 2, 2, 2, 0.5),
        (Duration::ZERO, SECOND, 1, 1, 1, 0.5),
        (Duration::ZERO, SECOND, 1, 2, 1, 1.0),
        (Duration::ZERO, SECOND, 2, 2, 1, 0.5),
        (Duration::ZERO, SECOND, 1, 1, 2, 0.25),
        (Duration::ZERO, SECOND, 1, 2, 2, 0.5),
        (Duration::ZERO, SECOND, 2, 2, 2, 0.25),
        (SECOND, half, 1, 1, 2, 1.0 / 3.0),
        (SECOND, half, 1, 2, 2, 0.5),
        (half, SECOND, 1, 1, 1, 0.5),
        (half, SECOND, 1, 2, 1, 2.0 / 3.0),
        (half, SECOND, 2, 2, 2, 0.25),
    ];
    for (think_time, latency, final_seats, limit, clients, expected) in scenarios {
        let client = |hash| Client {
            cost: Cost { seats: 1, final_seats, additional_latency: latency },
            ..Client::new(hash, 1, 25, think_time)
        };
        let clients = &[client(1001001001), client(2002002002)][..clients];
        let until = SECOND * 24;
        let got = Scenario::run(queuing(9, 8, 3), limit, clients, until).averages(Duration::ZERO, until);
        let case = format!("think time {think_time:?}, additional latency {latency:?} on {final_seats} of {limit}");
        assert!(is_close(&got, &vec![expected; clients.len()], 0.0), "{case}: {got:?}, not {expected}");
    }
}

/// A queue that left its share unused gets no more than the others later.
#[test]
fn idle_queues_accumulate_no_credit() {
    let client = Client { interval: SECOND - NANOSECOND, ..Client::new(1001001001, 2, 40, Duration::ZERO) };
    let clients = [client, Client { hash: 2002002002, split: true, ..client }];
    let until = SECOND * 40;
    let scenario = Scenario::run(queuing(9, 6, 1), 3, &clients, until);
    let halves = [(Duration::ZERO, until / 2, false, 0.01), (until / 2, until, true, 0.26)];
    for (from, to, all_threads, margin) in halves {
        let demands: Vec<f64> = clients.iter().map(|client| client.demand(all_threads)).collect();
        let (got, expected) = (scenario.averages(from, to), fair_shares(&demands, 3.0));
        assert!(is_close(&got, &expected, margin), "{got:?}, not {expected:?}");
    }
}

#[test]
fn without_queues_excess_is_rejected() {
    let clients = [
        Client::new(1001001001, 6, 10, Duration::from_millis(57)),
        Client::new(2002002002, 4, 15, Duration::from_millis(750)),
    ];
    assert!(Scenario::run(QueuingPolicy::Reject, 4, &clients, SECOND * 13).rejected > 0);
    let exempt = Scenario::run(QueuingPolicy::Exempt, 0, &clients, SECOND * 13);
    assert_eq!((exempt.rejected, exempt.start_times[0].len(), exempt.start_times[1].len()), (0, 60, 60));
}
