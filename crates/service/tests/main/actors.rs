//! Supervised actors survive their handlers' panics.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Poll;

use actix::{Actor, AsyncContext as _, Context, Handler, Message, ResponseActFuture, WrapFuture as _};
use tokio::sync::Notify;
use tokio::time::timeout;
use tracing::Instrument as _;
use trireme_service::actor::{self, ActorError, Address, Limits};
use trireme_telemetry::{Parent, Settings, SpanExt as _, TraceParent};
use trireme_testkit::poll::{self, TIMEOUT};

#[derive(Default)]
struct Counts {
    created: AtomicUsize,
    stopped: AtomicUsize,
    slow: AtomicUsize,
    gate: Notify,
}

struct Counter {
    count: u64,
    counts: Arc<Counts>,
}

#[derive(Message)]
#[rtype(result = "u64")]
struct Add(u64);

#[derive(Message)]
#[rtype(result = "()")]
struct Panic;

/// Blocks the actor until the gate opens.
#[derive(Message)]
#[rtype(result = "()")]
struct Block;

#[derive(Message)]
#[rtype(result = "()")]
struct Slow;

impl Actor for Counter {
    type Context = Context<Self>;

    fn stopped(&mut self, _: &mut Self::Context) {
        self.counts.stopped.fetch_add(1, Ordering::SeqCst);
    }
}

impl Handler<Add> for Counter {
    type Result = u64;

    fn handle(&mut self, Add(amount): Add, _: &mut Self::Context) -> u64 {
        self.count += amount;
        self.count
    }
}

impl Handler<Panic> for Counter {
    type Result = ();

    fn handle(&mut self, _: Panic, _: &mut Self::Context) {
        panic!("injected failure");
    }
}

impl Handler<Block> for Counter {
    type Result = ();

    fn handle(&mut self, _: Block, context: &mut Self::Context) {
        let counts = Arc::clone(&self.counts);
        context.wait(async move { counts.gate.notified().await }.into_actor(self));
    }
}

impl Handler<Slow> for Counter {
    type Result = ResponseActFuture<Self, ()>;

    fn handle(&mut self, _: Slow, _: &mut Self::Context) -> Self::Result {
        let counts = Arc::clone(&self.counts);
        counts.slow.fetch_add(1, Ordering::SeqCst);
        Box::pin(async move { counts.gate.notified().await }.into_actor(self))
    }
}

fn counter(limits: Limits) -> (Address<Counter>, Arc<Counts>) {
    let counts = Arc::new(Counts::default());
    let shared = Arc::clone(&counts);
    let factory = move || {
        shared.created.fetch_add(1, Ordering::SeqCst);
        Counter { count: 0, counts: Arc::clone(&shared) }
    };
    (actor::spawn("counter", factory, limits), counts)
}

#[tokio::test]
async fn a_panic_fails_the_message_and_restarts_the_actor() {
    let (address, counts) = counter(Limits::default());
    let other = address.clone();
    assert_eq!(address.send(Add(2)).await, Ok(2));
    assert_eq!(address.send(Panic).await, Err(ActorError::Restarted));
    // The same addresses reach the new actor, which starts from the factory's state.
    assert_eq!(address.send(Add(3)).await, Ok(3));
    assert_eq!(other.send(Add(1)).await, Ok(4));
    for _ in 0..5 {
        assert_eq!(address.send(Panic).await, Err(ActorError::Restarted));
    }
    assert_eq!(timeout(TIMEOUT, address.send(Add(1))).await.unwrap(), Ok(1));
    assert_eq!(counts.created.load(Ordering::SeqCst), 7);
}

#[tokio::test]
async fn restart_fails_in_flight_messages() {
    let (address, counts) = counter(Limits::default());
    let waiting = tokio::spawn({
        let address = address.clone();
        async move { address.send(Slow).await }
    });
    poll::until_true("the future is in flight", || counts.slow.load(Ordering::SeqCst) == 1).await.unwrap();
    assert_eq!(address.send(Panic).await, Err(ActorError::Restarted));
    assert_eq!(timeout(TIMEOUT, waiting).await.unwrap().unwrap(), Err(ActorError::Restarted));
}

#[tokio::test]
async fn a_mailbox_is_bounded() {
    let (address, counts) = counter(Limits { mailbox: 4, ..Limits::default() });
    address.send(Block).await.unwrap();
    let mut accepted = 0;
    while address.try_send(Add(1)).is_ok() {
        accepted += 1;
        assert!(accepted < 100, "the mailbox is unbounded");
    }
    assert_eq!(address.try_send(Add(1)), Err(ActorError::Full));
    // `send` waits for mailbox capacity.
    let waiting = tokio::spawn({
        let address = address.clone();
        async move { address.send(Add(1)).await }
    });
    counts.gate.notify_one();
    assert_eq!(timeout(TIMEOUT, waiting).await.unwrap().unwrap(), Ok(5));
    assert_eq!(accepted, 4);
}

#[tokio::test]
async fn sending_to_a_stopped_actor_fails() {
    let (address, counts) = counter(Limits::default());
    address.send(Add(1)).await.unwrap();
    address.stop();
    timeout(TIMEOUT, address.stopped()).await.unwrap();
    assert_eq!(address.send(Add(1)).await, Err(ActorError::Stopped));
    assert_eq!(address.try_send(Add(1)), Err(ActorError::Stopped));
    assert_eq!((counts.created.load(Ordering::SeqCst), counts.stopped.load(Ordering::SeqCst)), (1, 1));
}

#[tokio::test]
async fn an_actor_stops_when_its_last_address_is_dropped() {
    let (address, counts) = counter(Limits::default());
    address.send(Add(1)).await.unwrap();
    drop(address);
    poll::until_true("the actor has stopped", || counts.stopped.load(Ordering::SeqCst) == 1).await.unwrap();
}

#[tokio::test]
async fn an_injected_panic_restarts_the_actor() {
    let (address, counts) = counter(Limits::default());
    assert_eq!(address.send(Add(2)).await, Ok(2));
    timeout(TIMEOUT, address.inject_panic()).await.unwrap();
    assert_eq!(counts.created.load(Ordering::SeqCst), 2);
    assert_eq!(address.send(Add(3)).await, Ok(3));
}

#[tokio::test]
async fn a_detached_message_holds_its_slot_until_its_future_completes() {
    let (address, counts) = counter(Limits { mailbox: 1, ..Limits::default() });
    address.send(Add(1)).await.unwrap();
    address.try_send(Slow).unwrap();
    poll::until_true("the future is in flight", || counts.slow.load(Ordering::SeqCst) == 1).await.unwrap();
    assert_eq!(address.try_send(Add(1)), Err(ActorError::Full));
    counts.gate.notify_one();
    assert_eq!(timeout(TIMEOUT, address.send(Add(1))).await.unwrap(), Ok(2));
}

#[derive(Message)]
#[rtype(result = "Option<TraceParent>")]
struct CurrentTrace;

impl Handler<CurrentTrace> for Counter {
    type Result = Option<TraceParent>;

    fn handle(&mut self, _: CurrentTrace, _: &mut Self::Context) -> Option<TraceParent> {
        trireme_telemetry::current()
    }
}

#[tokio::test]
async fn messages_carry_the_trace_context_and_are_measured() {
    let _telemetry = trireme_telemetry::init(Settings::new("test")).unwrap();
    let factory = || Counter { count: 0, counts: Arc::default() };
    let address = actor::spawn_instance("measured", "one", factory, Limits::default());
    let span = trireme_telemetry::start("request", Parent::Root, &[]);
    let sent = span.trace_parent().unwrap();
    assert_eq!(address.send(CurrentTrace).instrument(span).await, Ok(Some(sent)));
    assert_eq!(address.send(CurrentTrace).await, Ok(None));

    let exported = |line: &str| trireme_telemetry::metrics_text().lines().any(|exported| exported == line);
    address.send(Block).await.unwrap();
    address.try_send(Add(1)).unwrap();
    address.try_send(Add(1)).unwrap();
    assert!(exported(r#"trireme_actor_mailbox_depth{actor="measured"} 2"#));
    let handled = || exported(r#"trireme_actor_handling_duration_seconds_count{actor="measured"} 3"#);
    poll::until_true("three messages are timed", handled).await.unwrap();
    address.stop();
    poll::until_true("the mailbox is empty", || exported(r#"trireme_actor_mailbox_depth{actor="measured"} 0"#))
        .await
        .unwrap();

    let _address = actor::spawn("polling", || Countdown(5), Limits::default());
    let handled = || exported(r#"trireme_actor_handling_duration_seconds_count{actor="polling"} 5"#);
    poll::until_true("polled inputs are timed too", handled).await.unwrap();

    let address = actor::spawn_instance("restarted", "one", factory, Limits::default());
    address.inject_panic().await;
    assert!(exported(r#"trireme_actor_restarts_total{actor="restarted"} 1"#), "the label must not name the instance");
}

/// Polls this many ticks from itself.
struct Countdown(u32);

#[derive(Message)]
#[rtype(result = "()")]
struct Tick;

impl Actor for Countdown {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Context<Self>) {
        actor::poll_inputs(context, |countdown, _| if countdown.0 > 0 { Poll::Ready(Tick) } else { Poll::Pending });
    }
}

impl Handler<Tick> for Countdown {
    type Result = ();

    fn handle(&mut self, _: Tick, _: &mut Context<Self>) {
        self.0 -= 1;
    }
}

#[tokio::test]
async fn a_heartbeat_shares_no_thread_with_other_actors() {
    struct Idle;
    impl Actor for Idle {
        type Context = Context<Self>;
    }
    let (sender, mut threads) = tokio::sync::mpsc::unbounded_channel();
    let factory = move || {
        sender.send(std::thread::current().id()).unwrap();
        Idle
    };
    let _heartbeat = actor::spawn_heartbeat("heartbeat".to_owned(), factory.clone());
    let heartbeat_thread = timeout(TIMEOUT, threads.recv()).await.unwrap();
    for _ in 0..=std::thread::available_parallelism().unwrap().get() {
        let _other = actor::spawn("other", factory.clone(), Limits::default());
        assert_ne!(timeout(TIMEOUT, threads.recv()).await.unwrap(), heartbeat_thread);
    }
}
