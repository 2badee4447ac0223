//! An informer's list-and-watch loop.
//!
//! It lists, and then watches from the list's revision. A closed watch resumes where it stopped. After a 410 it lists again
//! and compares the result with the cache, so that subscribers see only the differences.
//!
//! With a shard lease it watches only the shards that are held. A new shard is listed while the watch continues, and then
//! the watch is reopened to include it. A lost shard's objects are dropped immediately. Without shards it makes no
//! requests.

use std::collections::VecDeque;
use std::pin::Pin;
use std::time::Duration;

use serde_json::json;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use super::cover::{Since, UNSYNCED};
use super::replica::Replica;
use super::{Builder, Command, Newcomers, Store};
use crate::backoff::Backoff;
use crate::claims::Holdings;
use crate::client::Client;
use crate::error::Error;
use crate::object::Kept;
use crate::scope::Scope;
use crate::transport::{Listed, RawEvent, Request};

/// How long a waiter waits for an event to reach its revision before progress is requested.
const TIMEOUT: Duration = Duration::from_millis(50);
/// How long it waits before a relist over REST, which has no progress requests.
const RELIST_TIMEOUT: Duration = Duration::from_secs(1);
/// The watch is reopened without lost shards once no more have been lost for this long.
const NARROWING: Duration = Duration::from_secs(10);
/// A watch that ends sooner than this counts as failed.
const SHORT: Duration = Duration::from_secs(1);

struct Follower<K> {
    builder: Builder<K>,
    replica: Replica<K>,
    scope: Scope,
    commands: mpsc::Receiver<Command>,
    newcomers: Newcomers<K>,
    advance: watch::Sender<i64>,
    reaching: Vec<(i64, oneshot::Sender<()>)>,
    /// The waiters for which no progress request has been sent yet.
    refreshing: Vec<oneshot::Sender<i64>>,
    /// The unanswered progress requests in order, each with its waiters.
    asked: VecDeque<Vec<oneshot::Sender<i64>>>,
}

/// The task's ends of the channels to its handles.
pub(super) struct Ends<K> {
    pub(super) store: Store<K>,
    pub(super) commands: mpsc::Receiver<Command>,
    pub(super) newcomers: Newcomers<K>,
    pub(super) advance: watch::Sender<i64>,
    pub(super) covered: watch::Sender<std::sync::Arc<Holdings>>,
}

#[derive(Clone, Copy)]
enum Next {
    Watch,
    List,
    Stop,
}

/// An event that occurred while the task was waiting.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Interruption {
    /// A command, which has been handled.
    Word,
    /// The holdings changed.
    Shards {
        /// Whether any shard was lost.
        lost: bool,
    },
    /// All handles were dropped.
    Farewell,
}

/// New shards that are being listed while the watch continues.
struct Arrival {
    shards: Vec<Since>,
    list: Pin<Box<dyn Future<Output = Listed> + Send>>,
}

/// Runs until every handle is dropped.
pub(super) async fn run<K: Kept>(builder: Builder<K>, ends: Ends<K>) {
    let Ends { store, commands, newcomers, advance, covered } = ends;
    let scope = builder.scope.clone();
    let replica = Replica::new(&builder.resource, builder.transform.clone(), store, scope.holdings(), covered);
    let follower = Follower {
        builder,
        replica,
        scope,
        commands,
        newcomers,
        advance,
        reaching: Vec::new(),
        refreshing: Vec::new(),
        asked: VecDeque::new(),
    };
    follower.run().await;
}

impl<K: Kept> Follower<K> {
    async fn run(mut self) {
        let mut backoff = backoff();
        let mut arrival = None;
        let mut next = Next::List;
        loop {
            let outcome = match next {
                Next::Stop => return,
                // Boxed, so that an idle informer does not keep the list future's memory.
                Next::List => {
                    arrival = None;
                    Box::pin(self.list()).await
                }
                Next::Watch => self.watch(&mut arrival, &mut backoff).await,
            };
            next = match outcome {
                Ok(Next::Watch) if matches!(next, Next::List) => {
                    backoff.reset();
                    Next::Watch
                }
                Ok(following) => following,
                Err(error) => {
                    let is_known = self.revision() != UNSYNCED;
                    tell(&self.builder.resource.group_resource(), &error, self.builder.fleeting && is_known);
                    if !self.wait(backoff.wait()).await {
                        return;
                    }
                    if error.is_gone() || !is_known { Next::List } else { next }
                }
            };
        }
    }

    fn revision(&self) -> i64 {
        self.replica.cover().revision()
    }

    /// Sleeps while handling commands. Returns false if all handles were dropped.
    async fn wait(&mut self, duration: Duration) -> bool {
        let until = Instant::now() + duration;
        loop {
            tokio::select! {
                heard = self.attend() => if heard == Interruption::Farewell { return false },
                () = tokio::time::sleep_until(until) => return true,
            }
        }
    }

    /// Waits for a command or a change of holdings, and handles it. Cancel safe.
    async fn attend(&mut self) -> Interruption {
        tokio::select! {
            command = self.commands.recv() => match command {
                Some(command) => self.serve(command),
                None => return Interruption::Farewell,
            },
            held = self.scope.changed() => {
                let lost = self.replica.hold(held);
                self.advance();
                return Interruption::Shards { lost };
            }
        }
        Interruption::Word
    }

    fn serve(&mut self, command: Command) {
        self.replica.welcome(&self.newcomers);
        match command {
            Command::Welcome => {}
            Command::Refresh(reply) => self.refreshing.push(reply),
            Command::Reach(revision, reply) => {
                self.reaching.push((revision, reply));
                self.answer_reached();
            }
        }
    }

    fn request(&self, verb: &'static str, shards: &[Since]) -> Request {
        let mut request = Request::new(verb, &self.builder.resource, &self.builder.namespace, "");
        request.metadata_only = self.builder.metadata_only;
        let mut selection = self.builder.selection.clone();
        selection.shard_selector = self.replica.cover().selector(shards).map(|selector| selector.to_string());
        request.options = serde_json::to_value(selection).unwrap_or_default();
        request
    }

    // --- list

    async fn list(&mut self) -> Result<Next, Error> {
        let shards = self.replica.cover().all();
        if shards.is_empty() {
            return Ok(self.idle().await);
        }
        // Later waiters need a newer result than this list.
        let waiting: Vec<_> = self.refreshing.drain(..).chain(self.asked.drain(..).flatten()).collect();
        let client = self.builder.client.clone();
        let request = self.request("list", &shards);
        let call = client.list(&request);
        tokio::pin!(call);
        let listed = loop {
            tokio::select! {
                biased;
                listed = &mut call => break listed,
                heard = self.attend() => if heard == Interruption::Farewell { return Ok(Next::Stop) },
            }
        };
        let listed = match listed {
            Ok(listed) => listed,
            Err(error) => {
                self.refreshing.extend(waiting);
                return Err(error);
            }
        };
        let revision = listed.revision;
        self.replica.list(&shards, listed);
        self.advance();
        for reply in waiting {
            let _ = reply.send(revision);
        }
        Ok(Next::Watch)
    }

    /// No shard is held, so waiters are released at once.
    async fn idle(&mut self) -> Next {
        while self.replica.cover().all().is_empty() {
            let revision = self.revision();
            for reply in self.refreshing.drain(..).chain(self.asked.drain(..).flatten()) {
                let _ = reply.send(revision);
            }
            for (_, reply) in self.reaching.drain(..) {
                let _ = reply.send(());
            }
            if self.attend().await == Interruption::Farewell {
                return Next::Stop;
            }
        }
        Next::List
    }

    /// Starts listing the newly held shards.
    fn expect(&self, arrival: &mut Option<Arrival>) {
        let missing = self.replica.cover().missing();
        // Shards that were lost again must not delay the others.
        if arrival.as_ref().is_some_and(|arrival| !arrival.shards.iter().any(|shard| missing.contains(shard))) {
            *arrival = None;
        }
        if arrival.is_none() && !missing.is_empty() {
            let request = self.request("list", &missing);
            let list = list_at_last(self.builder.client.clone(), request, self.builder.fleeting);
            *arrival = Some(Arrival { shards: missing, list: Box::pin(list) });
        }
    }

    // --- watch

    async fn watch(&mut self, arrival: &mut Option<Arrival>, backoff: &mut Backoff) -> Result<Next, Error> {
        let shards: Vec<Since> = self.replica.cover().shards().collect();
        if shards.is_empty() {
            return Ok(Next::List);
        }
        let mut request = self.request("watch", &shards);
        if let Some(options) = request.options.as_object_mut() {
            options.insert("resourceVersion".into(), json!(self.revision().to_string()));
            options.insert("allowWatchBookmarks".into(), json!(true));
            options.insert("timeoutSeconds".into(), json!(rand::random_range(300..600)));
        }
        let client = self.builder.client.clone();
        let mut narrow = None;
        let mut opening = Box::pin(client.watch(&request));
        let mut stream = loop {
            tokio::select! {
                biased;
                stream = &mut opening => break stream?,
                heard = self.attend() => match heard {
                    Interruption::Farewell => return Ok(Next::Stop),
                    Interruption::Shards { .. } if self.replica.cover().all().is_empty() => return Ok(Next::List),
                    Interruption::Shards { lost: true } => narrow = Some(Instant::now() + NARROWING),
                    Interruption::Shards { lost: false } | Interruption::Word => {}
                },
            }
        };
        drop(opening);
        let opened = Instant::now();
        // Repeat the progress requests that the previous stream did not answer.
        self.refreshing.extend(self.asked.drain(..).flatten());
        let mut waiting_since = None;
        loop {
            if self.replica.cover().all().is_empty() {
                return Ok(Next::List);
            }
            self.expect(arrival);
            let can_ask = stream.progress.is_some();
            if can_ask && !self.refreshing.is_empty() && stream.ask_progress() {
                self.asked.push_back(std::mem::take(&mut self.refreshing));
            }
            let wants = !self.reaching.is_empty() || !self.refreshing.is_empty();
            let deadline = match (wants, waiting_since) {
                (false, _) => {
                    waiting_since = None;
                    None
                }
                (true, Some(since)) => Some(since),
                (true, None) => {
                    let now = Instant::now();
                    waiting_since = Some(now);
                    Some(now)
                }
            }
            .map(|since| since + if can_ask { TIMEOUT } else { RELIST_TIMEOUT });
            // Over REST, only a list can serve a refresh.
            if !can_ask && !self.refreshing.is_empty() {
                return Ok(Next::List);
            }
            tokio::select! {
                event = stream.next() => match event {
                    Some(event) => {
                        self.apply(event?);
                        if waiting_since.is_some() && self.reaching.is_empty() {
                            waiting_since = None;
                        }
                        backoff.reset();
                    }
                    None => {
                        if opened.elapsed() < SHORT && !self.wait(backoff.wait()).await {
                            return Ok(Next::Stop);
                        }
                        return Ok(Next::Watch);
                    }
                },
                heard = self.attend() => match heard {
                    Interruption::Farewell => return Ok(Next::Stop),
                    // Events of lost shards are harmless for a while.
                    Interruption::Shards { lost: true } => narrow = Some(Instant::now() + NARROWING),
                    Interruption::Shards { lost: false } | Interruption::Word => {}
                },
                (shards, listed) = arrived(arrival) => {
                    self.replica.list(&shards, listed);
                    self.advance();
                    return Ok(Next::Watch);
                }
                () = sleep_until(narrow) => return Ok(Next::Watch),
                () = sleep_until(deadline) => {
                    if !can_ask {
                        return Ok(Next::List);
                    }
                    waiting_since = Some(Instant::now());
                    // If the request cannot be sent, the stream is ending, which its reader will see.
                    if stream.ask_progress() {
                        self.asked.push_back(Vec::new());
                    }
                }
            }
        }
    }

    fn apply(&mut self, event: RawEvent) {
        match event {
            RawEvent::Added(raw) | RawEvent::Modified(raw) => self.replica.apply(&raw, false),
            RawEvent::Deleted(raw) => self.replica.apply(&raw, true),
            RawEvent::Bookmark(revision) => self.replica.pass(revision),
            RawEvent::Progress(revision) => {
                self.replica.pass(revision);
                for reply in self.asked.pop_front().into_iter().flatten() {
                    let _ = reply.send(revision);
                }
            }
        }
        self.advance();
    }

    // --- both

    fn advance(&mut self) {
        // Notify even if the revision is unchanged, so that waiters for an object check again.
        self.advance.send_replace(self.revision());
        self.answer_reached();
    }

    fn answer_reached(&mut self) {
        let revision = self.revision();
        for (_, reply) in self.reaching.extract_if(.., |(wanted, _)| *wanted <= revision) {
            let _ = reply.send(());
        }
    }
}

fn backoff() -> Backoff {
    Backoff::new(Duration::from_millis(100), Duration::from_secs(10))
}

/// Lists until it succeeds.
async fn list_at_last(client: Client, request: Request, fleeting: bool) -> Listed {
    let mut backoff = backoff();
    loop {
        match client.list(&request).await {
            Ok(listed) => return listed,
            Err(error) => tell(&request.resource.group_resource(), &error, fleeting),
        }
        tokio::time::sleep(backoff.wait()).await;
    }
}

/// Waits for the list of the new shards.
async fn arrived(arrival: &mut Option<Arrival>) -> (Vec<Since>, Listed) {
    let Some(coming) = arrival else { return std::future::pending().await };
    let listed = coming.list.as_mut().await;
    let shards = std::mem::take(&mut coming.shards);
    *arrival = None;
    (shards, listed)
}

/// Logs a failed list or watch. For a `fleeting` informer, losing access is expected.
fn tell(resource: &str, error: &Error, fleeting: bool) {
    match error.code() {
        Some(410) => tracing::debug!(resource, "the watch's revision was compacted; relisting"),
        Some(403) if fleeting => tracing::debug!(resource, %error, "the API server is unreachable"),
        Some(_) => tracing::warn!(resource, %error, "list or watch failed"),
        // The transport logs a broken connection once for all its users.
        None => tracing::debug!(resource, %error, "list or watch failed"),
    }
}

async fn sleep_until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}
