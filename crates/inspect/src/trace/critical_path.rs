//! Finds the chain of tasks and waits that decided how long a rollout took, by walking back from its end.

use std::collections::{BTreeMap, HashSet};

use trireme_telemetry::attributes::{READY, USER};

use super::tree::{Subject, Tree};
use super::waits::is_wait;
use super::{Span, is_request};

/// A client that has written nothing for this long, in microseconds, is waiting for something.
const MIN_PAUSE: u64 = 500_000;

/// A task on the critical path.
#[derive(Clone, Copy)]
pub(super) struct Link<'a> {
    pub(super) task: &'a Span,
    /// The request by which it handed the work on.
    pub(super) handover: Option<&'a Span>,
    /// From this time on, nothing on the path waited for the task.
    pub(super) cutoff: u64,
}

struct Walk<'t, 'a> {
    tree: &'t Tree<'a>,
    /// The writes that reported Pods as ready, or the status of a workload, by their owner.
    reports: BTreeMap<Subject<'a>, Vec<&'a Span>>,
    /// What a client may wait for: complete workloads, and Pods without a controller.
    results: Vec<&'a Span>,
    /// The path so far, latest first.
    links: Vec<Link<'a>>,
    visited: HashSet<&'a str>,
    /// The start of the path so far.
    cursor: u64,
}

/// The path that leads to `end`, in the order of time.
pub(super) fn leading_to<'a>(tree: &Tree<'a>, end: &'a Span) -> Vec<Link<'a>> {
    let mut reports = BTreeMap::<_, Vec<_>>::new();
    let mut results = Vec::from_iter(tree.completions().into_values());
    for (_, pod) in tree.pods() {
        match tree.owner(&pod) {
            Some(owner) => reports.entry(owner).or_default().extend(tree.ready_write(&pod)),
            None => results.extend(tree.ready_write(&pod)),
        }
    }
    for (owner, report) in tree.reports_to_owners() {
        reports.entry(owner).or_default().push(report);
    }
    let mut walk = Walk { tree, reports, results, links: Vec::new(), visited: HashSet::new(), cursor: end.end() };
    let mut span = end;
    // Invalid spans can form a cycle.
    for _ in 0..2 * tree.span_count() {
        let Some(earlier) = walk.visit(span) else { break };
        span = earlier;
    }
    walk.links.reverse();
    walk.links
}

impl<'a> Walk<'_, 'a> {
    /// Adds the work that led to a span, and returns the span that this work waited for.
    fn visit(&mut self, span: &'a Span) -> Option<&'a Span> {
        let task = self.tree.task_of(span);
        let pod = Subject::of(task).filter(|subject| subject.is_pod() && !is_request(task));
        if let Some(pod) = pod.or_else(|| self.awaited_pod(span)) {
            return self.visit_pod(pod, span);
        }
        let handover = Some(span).filter(|span| is_request(span));
        let cutoff = handover.map_or(self.cursor, |request| request.end().min(self.cursor));
        let follower = self.links.last().map(|link| link.task);
        self.add(Link { task, handover, cutoff })?;
        self.before_write(task).or_else(|| self.predecessor(task, follower))
    }

    /// What a command or an operator did before one of its writes: it waited for a result of an earlier write, such as a
    /// hook of Helm, or it sent those writes.
    fn before_write(&self, write: &'a Span) -> Option<&'a Span> {
        let has_write = |writes: &&Vec<&Span>| writes.iter().any(|other| other.id == write.id);
        let writes = [&self.tree.own_writes, &self.tree.operator_writes].into_iter().find(has_write)?;
        let is_earlier = |other: &&Span| other.start < write.start && other.attribute(USER) == write.attribute(USER);
        let earlier = Vec::from_iter(writes.iter().copied().filter(is_earlier));
        let ids = HashSet::<&str>::from_iter(earlier.iter().map(|write| write.id.as_str()));
        let was_awaited = |result: &&'a Span| {
            let last_write = earlier.iter().rfind(|other| other.start < result.start);
            result.start < write.start
                && last_write.is_some_and(|last| last.end() + MIN_PAUSE < result.end())
                && self.tree.lineage(result).any(|span| ids.contains(span.id.as_str()))
                && !self.visited.contains(self.tree.task_of(result).id.as_str())
        };
        let result = self.results.iter().copied().filter(was_awaited).max_by_key(|result| result.end());
        result.or(earlier.first().copied())
    }

    /// Adds everything that was done for a Pod, or that it waited for, up to the cursor.
    fn visit_pod(&mut self, name: Subject<'a>, span: &'a Span) -> Option<&'a Span> {
        let pod = self.tree.pod(name, span.start);
        let cutoff = self.cursor;
        let entered = self.tree.task_of(span);
        // Nothing waits for the syncs that follow the one that has reported the Pod as ready or finished.
        let is_late = |task: &Span| entered.attribute(READY).is_some() && task.start > entered.start && !is_wait(task);
        let is_awaited = |task: &&Span| task.start < cutoff && !is_late(task) || task.id == entered.id;
        let tasks = pod.tasks.iter().copied().filter(is_awaited);
        for task in tasks.rev() {
            let handover = if task.id == entered.id && is_request(span) {
                Some(span)
            } else {
                let mut steps = self.tree.steps(task).into_iter().filter(|_| task.error.is_none());
                steps.rfind(|step| is_request(step) && step.name.ends_with("/binding"))
            };
            self.add(Link { task, handover, cutoff })?;
        }
        pod.creation.or_else(|| self.tree.parent(pod.tasks.first()?))
    }

    /// Fails if the path already has the task, which only invalid spans can cause.
    fn add(&mut self, link: Link<'a>) -> Option<()> {
        self.visited.insert(&link.task.id).then(|| {
            self.cursor = self.cursor.min(link.task.start);
            self.links.push(link);
        })
    }

    /// The Pod that a request wrote, if it then waited. A controller that reacts to a Pod's end continues the request
    /// that deleted the Pod.
    fn awaited_pod(&self, request: &'a Span) -> Option<Subject<'a>> {
        let name = Subject::of(request).filter(|subject| subject.is_pod() && is_request(request))?;
        let is_between = |task: &&'a Span| {
            is_wait(task) && task.start < self.cursor && task.end() > request.end() && !self.visited.contains(&*task.id)
        };
        self.tree.pod(name, request.start).tasks.iter().any(is_between).then_some(name)
    }

    /// What a task of a controller waited for. Its parent is only one of the events that queued it.
    fn predecessor(&self, task: &'a Span, follower: Option<&'a Span>) -> Option<&'a Span> {
        let parent = self.tree.parent(task);
        let Some(subject) = Subject::of(task).filter(|_| !is_wait(task) && !is_request(task)) else { return parent };
        let earlier = || self.tree.tasks_of(subject).iter().copied().filter(|other| other.start < task.start);

        // One reconciliation can end the wait for one Pod, and start an unrelated wait for another.
        let ends = match follower.filter(|follower| is_wait(follower) && follower.parent == task.id) {
            Some(wait) => wait.start..=wait.start,
            None => task.start..=task.end(),
        };
        if let Some(wait) = earlier().rfind(|other| is_wait(other) && ends.contains(&other.end())) {
            return Some(wait);
        }
        let parent = parent.or_else(|| earlier().rfind(|other| !is_wait(other)));
        let known_since = parent.map_or(0, |parent| self.tree.task_of(parent).start);
        let writes = self.reports.get(&subject).into_iter().flatten().copied();
        let new_writes = writes.filter(|write| write.start > known_since && write.start <= task.start);
        new_writes.max_by_key(|write| write.start).or(parent)
    }
}
