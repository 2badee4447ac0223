//! Selects the spans of a critical path that are worth a line.

use super::critical_path::Link;
use super::times::{CLIENT, Slice, UNEXPLAINED, component, is_runtime_call, is_webhook_call};
use super::tree::{Subject, Tree, is_pod_creation};
use super::waits::is_wait;
use super::{Span, is_request, sort_spans};

/// How many failures are shown that no wait explains.
const MAX_ERRORS: usize = 3;

struct Lines<'t, 'a> {
    tree: &'t Tree<'a>,
    waits: Vec<&'a Span>,
    /// Anything that takes longer is shown.
    threshold: u64,
    errors: usize,
    /// The last request that handed the work on.
    parent: String,
    /// The last task that has a line.
    last_task: Option<&'a Span>,
    lines: Vec<Span>,
}

/// The path as a tree of its own. A wait or an unexplained gap is a span without a service.
pub(super) fn select<'a>(tree: &Tree<'a>, path: &[Link<'a>], slices: &[Slice<'a>], threshold: u64) -> Vec<Span> {
    let waits = path.iter().map(|link| link.task).filter(|task| is_wait(task)).collect();
    let mut lines =
        Lines { tree, waits, threshold, errors: 0, parent: String::new(), last_task: None, lines: Vec::new() };
    let mut gaps = slices.iter().filter(|slice| slice.span.is_none() && slice.micros() > threshold).peekable();
    for link in path {
        while let Some(gap) = gaps.next_if(|gap| gap.time.start < link.task.start) {
            let texts =
                [format!("gap {}", gap.time.start), lines.parent.clone(), String::new(), UNEXPLAINED.to_owned()];
            lines.lines.push(Span::new(texts, gap.time.start, gap.micros()));
        }
        lines.add(link);
    }
    lines.count_siblings(path);
    sort_spans(&mut lines.lines);
    lines.lines
}

impl<'a> Lines<'_, 'a> {
    fn add(&mut self, link: &Link<'a>) {
        let Link { task, handover, cutoff } = *link;
        if task.service == CLIENT || self.tree.own_writes.iter().any(|write| write.id == task.id) {
            self.parent.clear();
        }
        let parent = self.parent.clone();
        if is_wait(task) {
            let enclosing = self.last_task.filter(|last| task.end() <= last.end());
            let line = self.push(task, enclosing.map_or(parent.as_str(), |last| last.id.as_str()));
            line.service.clear();
            line.duration = task.end().min(cutoff).saturating_sub(task.start);
            return;
        }
        let request = handover.filter(|request| request.id != task.id);
        let mut steps = self.tree.steps(task);
        steps.retain(|step| {
            let is_failed_call = step.error.is_some() && (is_runtime_call(step) || is_request(step));
            step.start < cutoff && if is_failed_call { self.shows_failure(step) } else { is_runtime_call(step) }
        });
        steps.retain(|step| request.is_none_or(|request| request.id != step.id));
        let is_of_pod = Subject::of(task).is_some_and(|subject| subject.is_pod());
        let is_slow = task.duration > self.threshold && !self.overlaps_wait(task);
        let is_routine = is_of_pod && handover.is_none() && steps.is_empty() && !is_slow;
        if is_routine && !(task.error.is_some() && self.shows_failure(task)) {
            return;
        }
        self.push(task, &parent);
        self.last_task = Some(task);
        for step in steps.into_iter().chain(request) {
            self.push(step, &task.id);
        }
        if let Some(request) = handover {
            self.add_webhooks(request);
            self.parent.clone_from(&request.id);
        }
    }

    /// Adds the calls of webhooks that failed or were slow.
    fn add_webhooks(&mut self, request: &'a Span) {
        for call in self.tree.steps(request) {
            if is_webhook_call(call) && (call.error.is_some() || call.duration > self.threshold) {
                self.push(call, &request.id);
            }
        }
    }

    fn push(&mut self, span: &Span, parent: &str) -> &mut Span {
        let mut line = span.clone();
        parent.clone_into(&mut line.parent);
        component(span).clone_into(&mut line.service);
        let index = self.lines.len();
        self.lines.push(line);
        &mut self.lines[index]
    }

    /// A wait has the message of the attempts that failed during it.
    fn shows_failure(&mut self, span: &Span) -> bool {
        let is_shown = self.errors < MAX_ERRORS && !self.overlaps_wait(span);
        self.errors += usize::from(is_shown);
        is_shown
    }

    fn overlaps_wait(&self, span: &Span) -> bool {
        self.waits.iter().any(|wait| wait.start <= span.end() && span.start <= wait.end())
    }

    /// If the path has one of several Pods of a workload, says how many there are.
    fn count_siblings(&mut self, path: &[Link<'a>]) {
        let creations = Vec::from_iter(path.iter().filter(|link| link.handover.is_some_and(is_pod_creation)));
        let [creation] = creations[..] else { return };
        let Some(owner) = Subject::of(creation.task) else { return };
        let count = self.tree.pods().filter(|(_, pod)| self.tree.owner(pod) == Some(owner)).count();
        if let Some(line) = self.lines.iter_mut().find(|line| count > 1 && is_pod_creation(line)) {
            line.name += &format!(" (slowest of {count})");
        }
    }
}
