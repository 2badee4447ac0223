//! Indexes a trace by its units of work, and by the objects that they are about.

use std::collections::{BTreeMap, HashMap};

use trireme_telemetry::attributes::{NAMESPACE, OBJECT, PART_OF, READY, RESOURCE};

use super::operation::{Action, Operation};
use super::waits::is_wait;
use super::{Span, is_command, is_inferred, is_request, is_write};

/// The object that a span is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Subject<'a> {
    /// The resource without its group and its final `s`, which for a workload is the name of its controller.
    pub(super) kind: &'a str,
    pub(super) namespace: &'a str,
    pub(super) name: &'a str,
}

impl<'a> Subject<'a> {
    /// `resource` is as in `deployments.apps`.
    pub(super) fn new(resource: &'a str, namespace: &'a str, name: &'a str) -> Self {
        let plural = resource.split(['.', '/']).next().unwrap_or(resource);
        Self { kind: plural.strip_suffix('s').unwrap_or(plural), namespace, name }
    }

    pub(super) fn of(span: &'a Span) -> Option<Self> {
        let Some(Operation { action, namespace, name }) = Operation::of(span) else {
            let namespace = span.attribute(NAMESPACE).unwrap_or_default();
            return Some(Self::new(span.attribute(RESOURCE)?, namespace, span.attribute(OBJECT)?));
        };
        let kind = match action {
            Action::Schedule | Action::SyncPod | Action::Reconcile { controller: "simulated-pod" } => "pod",
            Action::Reconcile { controller } => controller,
        };
        Some(Self { kind, namespace, name })
    }

    /// Whether a user's `target` names this object. It has a namespace even if the object has none.
    pub(super) fn is(&self, target: Subject<'_>) -> bool {
        let is_in_scope = self.namespace == target.namespace || self.namespace.is_empty() || self.kind == "namespace";
        self.kind == target.kind && self.name == target.name && is_in_scope
    }

    pub(super) fn is_pod(&self) -> bool {
        self.kind == "pod"
    }
}

/// A trace whose spans are ordered by their start.
///
/// A *task* is a span that no other span waits for: a user's request, a component's reaction to a write, or a wait.
/// Every other span is a *step* of a task.
pub(super) struct Tree<'a> {
    by_id: HashMap<&'a str, &'a Span>,
    children: HashMap<&'a str, Vec<&'a Span>>,
    /// The components' tasks, by their object.
    pub(super) tasks: BTreeMap<Subject<'a>, Vec<&'a Span>>,
    /// The requests that created a Pod. A StatefulSet uses a name more than once.
    creations: BTreeMap<Subject<'a>, Vec<&'a Span>>,
    /// The writes of the user who started the trace.
    pub(super) own_writes: Vec<&'a Span>,
    /// The writes of operators to anything but Pods.
    pub(super) operator_writes: Vec<&'a Span>,
}

pub(super) fn is_status_write(span: &Span) -> bool {
    is_request(span) && span.name.ends_with("/status")
}

/// Earlier releases had a span around the request.
fn is_event(span: &Span) -> bool {
    span.name == "record event" || span.attribute(RESOURCE).is_some_and(|it| it.split('.').next() == Some("events"))
}

pub(super) fn is_pod_creation(span: &Span) -> bool {
    is_request(span) && span.name.starts_with("POST ") && span.name.ends_with("/pods")
}

impl<'a> Tree<'a> {
    pub(super) fn new(spans: &'a [Span]) -> Self {
        let spans = spans.iter().filter(|span| !is_command(span));
        let mut tree = Self {
            own_writes: Vec::new(),
            operator_writes: Vec::new(),
            by_id: spans.clone().map(|span| (span.id.as_str(), span)).collect(),
            children: HashMap::new(),
            tasks: BTreeMap::new(),
            creations: BTreeMap::new(),
        };
        for span in spans {
            tree.children.entry(&span.parent).or_default().push(span);
            if is_write(span) && (span.parent.is_empty() || span.attribute(PART_OF).is_some()) {
                tree.own_writes.push(span);
            }
            let Some(subject) = Subject::of(span) else { continue };
            if is_write(span) && is_inferred(span) && !subject.is_pod() {
                tree.operator_writes.push(span);
            }
            if is_pod_creation(span) {
                tree.creations.entry(subject).or_default().push(span);
            } else if is_wait(span) || Operation::of(span).is_some() {
                tree.tasks.entry(subject).or_default().push(span);
            }
        }
        tree
    }

    pub(super) fn span_count(&self) -> usize {
        self.by_id.len()
    }

    pub(super) fn get(&self, id: &str) -> Option<&'a Span> {
        self.by_id.get(id).copied()
    }

    pub(super) fn parent(&self, span: &Span) -> Option<&'a Span> {
        self.get(&span.parent)
    }

    pub(super) fn children(&self, span: &Span) -> &[&'a Span] {
        self.children.get(span.id.as_str()).map_or(&[], Vec::as_slice)
    }

    /// The span and its ancestors. A sender can make a cycle, so their number is bounded.
    pub(super) fn lineage(&self, span: &'a Span) -> impl Iterator<Item = &'a Span> {
        std::iter::successors(Some(span), |span| self.parent(span)).take(self.by_id.len())
    }

    pub(super) fn is_task(&self, span: &Span) -> bool {
        let serves_request = |span: &Span| matches!(span.service.as_str(), "apiserver" | "store");
        // An operator sends no trace context, so the parent of its request is another request.
        let reacts_to = |parent: &Span| serves_request(parent) && (!serves_request(span) || is_request(span));
        is_wait(span) || self.parent(span).is_none_or(reacts_to)
    }

    /// The task that a span is, or is a step of.
    pub(super) fn task_of(&self, span: &'a Span) -> &'a Span {
        self.lineage(span).find(|span| self.is_task(span)).unwrap_or(span)
    }

    /// The steps of a task or of a step, by their start. Nothing waits for an Event, so those are left out.
    pub(super) fn steps(&self, span: &'a Span) -> Vec<&'a Span> {
        let is_step = |child: &&Span| child.id != span.id && !is_event(child) && !self.is_task(child);
        let mut steps = Vec::new();
        let mut pending = vec![span];
        while let Some(next) = pending.pop().filter(|_| steps.len() < self.by_id.len()) {
            let children = self.children(next).iter().copied().filter(is_step);
            steps.extend(children.clone());
            pending.extend(children);
        }
        steps.sort_by_key(|step| step.start);
        steps
    }

    pub(super) fn tasks_of(&self, subject: Subject<'a>) -> &[&'a Span] {
        self.tasks.get(&subject).map_or(&[], Vec::as_slice)
    }

    /// The Pod that had a name at a time.
    pub(super) fn pod(&self, name: Subject<'a>, at: u64) -> Pod<'a> {
        let creations = self.creations.get(&name).map_or(&[][..], Vec::as_slice);
        let creation = creations.iter().rfind(|creation| creation.start <= at).copied();
        let from = creation.map_or(0, |creation| creation.start);
        let until = creations.iter().map(|creation| creation.start).find(|start| *start > at).unwrap_or(u64::MAX);
        let tasks = self.tasks_of(name).iter().copied().filter(|task| (from..until).contains(&task.start));
        let tasks = Vec::from_iter(tasks);
        Pod { creation: creation.or_else(|| self.abandoned_creation(&tasks)), tasks }
    }

    /// The request that created a Pod, if its client left before the response, as a worker does that hands a shard
    /// over. Such a span lacks the generated name, but the Pod's first task is its child.
    fn abandoned_creation(&self, tasks: &[&'a Span]) -> Option<&'a Span> {
        let parent = self.parent(tasks.first()?)?;
        (is_pod_creation(parent) && Subject::of(parent).is_none()).then_some(parent)
    }

    /// The latest Pod of each name.
    pub(super) fn pods(&self) -> impl Iterator<Item = (Subject<'a>, Pod<'a>)> {
        self.tasks.keys().filter(|subject| subject.is_pod()).map(|name| (*name, self.pod(*name, u64::MAX)))
    }

    /// The status write that first reported a Pod as ready, or a Job's Pod as finished.
    pub(super) fn ready_write(&self, pod: &Pod<'a>) -> Option<&'a Span> {
        let position = pod.tasks.iter().position(|task| task.attribute(READY).is_some())?;
        let sync = pod.tasks[position];
        let own = self.steps(sync).into_iter().rfind(|step| is_status_write(step));
        // A status that is still queued is replaced by the next sync's.
        let mut later = pod.tasks[position + 1..].iter().flat_map(|task| self.steps(task));
        own.or_else(|| later.find(|step| is_status_write(step))).or(Some(sync))
    }

    /// The write, or else the task, that first reported each workload as complete.
    pub(super) fn completions(&self) -> BTreeMap<Subject<'a>, &'a Span> {
        let completion = |(subject, tasks): (&Subject<'a>, &Vec<&'a Span>)| {
            let task = *tasks.iter().find(|task| task.attribute(READY).is_some())?;
            Some((*subject, self.steps(task).into_iter().rfind(|step| is_status_write(step)).unwrap_or(task)))
        };
        self.tasks.iter().filter(|(subject, _)| !subject.is_pod()).filter_map(completion).collect()
    }

    /// Each status write of a workload that has no error, with the object whose controller manages the workload.
    pub(super) fn reports_to_owners(&self) -> Vec<(Subject<'a>, &'a Span)> {
        let mut reports = Vec::new();
        for (workload, tasks) in self.tasks.iter().filter(|(subject, _)| !subject.is_pod()) {
            let Some(owner) = self.writer_of(*workload) else { continue };
            let steps = tasks.iter().filter(|task| !is_wait(task)).flat_map(|task| self.steps(task));
            let writes = steps.filter(|step| is_status_write(step) && step.error.is_none());
            reports.extend(writes.map(|write| (owner, write)));
        }
        reports
    }

    /// The other object whose controller wrote a workload, such as the Deployment of a ReplicaSet.
    fn writer_of(&self, workload: Subject<'a>) -> Option<Subject<'a>> {
        let causes = self.tasks_of(workload).iter().filter_map(|task| self.parent(task));
        let writes = causes.filter(|cause| Subject::of(cause) == Some(workload));
        let writers = writes.map(|write| self.task_of(write)).filter(|task| !is_request(task));
        writers.filter_map(Subject::of).find(|writer| *writer != workload)
    }

    /// The object whose controller created a Pod.
    pub(super) fn owner(&self, pod: &Pod<'a>) -> Option<Subject<'a>> {
        Subject::of(self.task_of(pod.creation?)).filter(|owner| !owner.is_pod())
    }
}

/// What a trace has of one Pod.
pub(super) struct Pod<'a> {
    pub(super) creation: Option<&'a Span>,
    /// Its scheduling attempts, syncs and waits.
    pub(super) tasks: Vec<&'a Span>,
}
