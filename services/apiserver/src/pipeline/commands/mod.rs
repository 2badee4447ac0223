//! The actor that gathers the requests of each kubectl or Helm command, and records its root span when it has ended.

mod shared;
mod summary;

use std::collections::{HashMap, VecDeque};
use std::sync::Weak;
use std::time::{Duration, Instant};

use actix::{Actor, AsyncContext as _, Handler, Message};
use trireme_service::actor::{self, Address, Limits};
use trireme_service::tasks;
use trireme_telemetry::TraceParent;

pub(super) use self::summary::Finished;
use self::summary::Summary;
use super::Engine;
use crate::types::trace::Command;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// A command has ended this long after its last request, if its connection has closed.
const RECONNECT_TIME: Duration = Duration::from_millis(500);
/// The same for an open connection, which may be a proxy's.
const SILENCE: Duration = Duration::from_secs(10);
/// These commands wait for a hook, an editor or a container before their next write.
const PAUSING: [&str; 6] =
    [Command::HELM, "kubectl debug", "kubectl drain", "kubectl edit", "kubectl replace", "kubectl run"];
const MAX_PAUSE: Duration = Duration::from_secs(600);
/// The root of any further command covers only its first request.
const MAX_COMMANDS: usize = 1024;

pub(crate) struct Commands {
    engine: Engine,
    running: HashMap<TraceParent, Running>,
    /// A later request of these gets no second root.
    ended: VecDeque<TraceParent>,
}

struct Running {
    summary: Summary,
    connection: Weak<()>,
    last_request: Instant,
}

/// A request that has ended.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Part {
    root: TraceParent,
    request: Running,
}

impl Part {
    pub(super) fn new(root: TraceParent, Command { name, connection }: Command, request: Finished<'_>) -> Self {
        let summary = Summary::new(name, request);
        Self { root, request: Running { summary, connection, last_request: Instant::now() } }
    }
}

impl Commands {
    pub(crate) fn start(engine: Engine) -> Address<Self> {
        let create = move || Self { engine: engine.clone(), running: HashMap::new(), ended: VecDeque::new() };
        actor::spawn("commands", create, Limits { mailbox: 4096, ..Limits::default() })
    }

    /// Runs for as long as there are commands.
    fn check(&mut self, context: &mut actix::Context<Self>) {
        for (root, command) in Vec::from_iter(self.running.extract_if(|_, command| command.has_ended())) {
            self.end(root, command.summary);
        }
        if !self.running.is_empty() {
            context.run_later(CHECK_INTERVAL, Self::check);
        }
    }

    fn end(&mut self, root: TraceParent, summary: Summary) {
        self.ended.truncate(MAX_COMMANDS);
        self.ended.push_front(root);
        if self.running.len() >= MAX_COMMANDS || !self.engine.has_other_servers() {
            return summary.record(root);
        }
        let engine = self.engine.clone();
        tasks::detach(async move {
            // Without the store, two roots are better than none.
            if let Some(whole) = engine.share_command(root, &summary).await.unwrap_or(Some(summary)) {
                whole.record(root);
            }
        });
    }
}

impl Running {
    fn has_ended(&self) -> bool {
        if self.connection.strong_count() == 0 {
            return self.last_request.elapsed() > RECONNECT_TIME;
        }
        let pauses = PAUSING.iter().any(|name| self.summary.name.starts_with(name));
        self.last_request.elapsed() > if pauses { MAX_PAUSE } else { SILENCE }
    }
}

impl Actor for Commands {
    type Context = actix::Context<Self>;
}

impl Handler<Part> for Commands {
    type Result = ();

    fn handle(&mut self, Part { root, request }: Part, context: &mut Self::Context) {
        if let Some(command) = self.running.get_mut(&root) {
            command.summary.merge(request.summary);
            // An attachment to a container has a connection of its own, which closes first.
            if command.connection.strong_count() == 0 {
                command.connection = request.connection;
            }
            command.last_request = request.last_request;
            return;
        }
        if self.ended.contains(&root) {
            return;
        }
        if self.running.len() >= MAX_COMMANDS {
            return self.end(root, request.summary);
        }
        if self.running.is_empty() {
            context.run_later(CHECK_INTERVAL, Self::check);
        }
        self.running.insert(root, request);
    }
}
