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

/// Someone waits for a revision that no event brought: after this the server is asked.
const TIMEOUT: Duration = Duration::from_millis(50);
/// Where it cannot be asked (REST), everything is listed again after this.
const RELIST_TIMEOUT: Duration = Duration::from_secs(1);
/// When shards went and no more go for so long, the watch is opened anew without them.
const NARROWING: Duration = Duration::from_secs(10);
/// A watch that ended sooner than this did not work.
const SHORT: Duration = Duration::from_secs(1);

struct Follower<K> {
    builder: Builder<K>,
    replica: Replica<K>,
    scope: Scope,
    commands: mpsc::Receiver<Command>,
    newcomers: Newcomers<K>,
    advance: watch::Sender<i64>,
    reaching: Vec<(i64, oneshot::Sender<()>)>,
    /// Those who want to know that all is seen, and for whom nobody asked yet.
    refreshing: Vec<oneshot::Sender<i64>>,
    /// The questions the server has not answered yet, in order, with those for whom each was asked.
    asked: VecDeque<Vec<oneshot::Sender<i64>>>,
}

/// What the task's handle sees of it.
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

/// What came up while the task waited for something else.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Interruption {
    /// Something that is dealt with.
    Word,
    /// Other shards are held.
    Shards {
        /// And some are not any more.
        lost: bool,
    },
    /// Nobody has a handle any more.
    Farewell,
}

/// Shards that came and are listed beside the watch.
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
                // Boxed: a list is short, and an informer that waits for events should not keep its room.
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

    /// Waits, serving commands; false: nobody is left.
    async fn wait(&mut self, duration: Duration) -> bool {
        let until = Instant::now() + duration;
        loop {
            tokio::select! {
                heard = self.attend() => if heard == Interruption::Farewell { return false },
                () = tokio::time::sleep_until(until) => return true,
            }
        }
    }

    /// Waits for a command or for other holdings, and serves it. Dropping the future loses nothing.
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
        // Those who ask from here on need a later answer than this list.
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

    /// Nothing is held: whoever asks how far the informer is need not wait.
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

    /// Begins to list the shards that came since.
    fn expect(&self, arrival: &mut Option<Arrival>) {
        let missing = self.replica.cover().missing();
        // Shards that went again hold up no others.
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
        // A question that the stream before did not answer is asked again.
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
            // Over REST nothing answers a refresh but a list.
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
                    // That the server sends what is not looked at any more does no harm for a while.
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
                    // A stream that cannot be asked any more ends, which its reader sees.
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
        // Also without a step: whoever waits for an object looks again.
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

/// What arrives, when it is listed.
async fn arrived(arrival: &mut Option<Arrival>) -> (Vec<Since>, Listed) {
    let Some(coming) = arrival else { return std::future::pending().await };
    let listed = coming.list.as_mut().await;
    let shards = std::mem::take(&mut coming.shards);
    *arrival = None;
    (shards, listed)
}

/// Says why nothing can be followed, if that is news. What is `fleeting` may be out of reach by now.
fn tell(resource: &str, error: &Error, fleeting: bool) {
    match error.code() {
        Some(410) => tracing::debug!(resource, "the watch's revision was compacted; relisting"),
        Some(403) if fleeting => tracing::debug!(resource, %error, "the API server is unreachable"),
        Some(_) => tracing::warn!(resource, %error, "list or watch failed"),
        // Of a broken connection the transport tells once for all that use it.
        None => tracing::debug!(resource, %error, "list or watch failed"),
    }
}

async fn sleep_until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}
