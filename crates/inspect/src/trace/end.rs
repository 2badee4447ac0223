//! Finds the span at which a rollout ended, or the wait in which it is stuck.

use std::collections::BTreeMap;

use trireme_telemetry::attributes::CONDITION;

use super::Span;
use super::operation::Action;
use super::tree::{Pod, Subject, Tree, is_status_write};
use super::waits::{FINALIZER, TERMINATION, is_ongoing, is_wait, reason};

/// The last span of the critical path: that of `target` if the trace has work for it, or else that of the whole trace.
/// There is none if the trace has no Pod, workload, operator or finalizer.
pub(super) fn find<'a>(tree: &Tree<'a>, target: Option<Subject<'a>>) -> Option<&'a Span> {
    target.and_then(|target| latest(tree, Some(target))).or_else(|| latest(tree, None))
}

fn latest<'a>(tree: &Tree<'a>, target: Option<Subject<'a>>) -> Option<&'a Span> {
    if let Some(name) = target.filter(Subject::is_pod) {
        return end_of_pod(tree, &tree.pod(name, u64::MAX));
    }
    let workloads = || tree.tasks.iter().filter(|(subject, _)| !subject.is_pod());
    let completions = tree.completions();
    let subjects = |span: &'a Span| tree.lineage(span).filter_map(Subject::of);
    let is_relevant = |span: &'a Span| target.is_none_or(|target| subjects(span).any(|subject| subject.is(target)));
    // Whatever happens to a workload after its rollout, such as the end of an old Pod, did not delay it.
    let is_awaited = |span: &'a Span| is_relevant(span) && subjects(span).all(|it| !completions.contains_key(&it));

    let deletions = workloads().flat_map(|(_, tasks)| tasks).copied().filter(|task| reason(task) == Some(FINALIZER));
    let reports = completions.values().copied().chain(operator_reports(tree).into_values()).chain(deletions);
    let mut ends = Vec::from_iter(reports.filter(|report| is_relevant(report)).map(|report| (true, report)));
    let waits = workloads().flat_map(|(_, tasks)| tasks).copied().filter(|task| is_wait(task) && is_awaited(task));
    ends.extend(waits.map(|wait| (true, wait)));
    for (_, pod) in tree.pods().filter(|(_, pod)| pod.tasks.first().is_some_and(|task| is_awaited(task))) {
        ends.extend(end_of_pod(tree, &pod).map(|end| (!only_stops(tree, &pod), last_report(tree, end))));
    }
    ends.into_iter().max_by_key(|(is_new, end)| (is_ongoing(end), *is_new, end.end())).map(|(_, end)| end)
}

/// For each custom resource, the write since which its operator has reported it as ready, or else its last write.
pub(super) fn operator_reports<'a>(tree: &Tree<'a>) -> BTreeMap<Subject<'a>, &'a Span> {
    // A write of a finalizer or an annotation repeats the condition from before the change.
    let is_ready = |write: &Span| write.attribute(CONDITION) == Some("True") && is_status_write(write);
    let mut reports = BTreeMap::<_, &Span>::new();
    for write in tree.operator_writes.iter().copied() {
        let Some((subject, condition)) = Subject::of(write).zip(write.attribute(CONDITION)) else { continue };
        if condition != "True" || !reports.get(&subject).is_some_and(|earlier| is_ready(earlier)) {
            reports.insert(subject, write);
        }
    }
    reports
}

/// The write that reported the Pod ready, or else how far it has come.
fn end_of_pod<'a>(tree: &Tree<'a>, pod: &Pod<'a>) -> Option<&'a Span> {
    let last = || {
        let task = pod.tasks.iter().copied().max_by_key(|task| (is_ongoing(task), task.end()))?;
        Some(tree.steps(task).into_iter().rfind(|step| is_status_write(step)).unwrap_or(task))
    };
    tree.ready_write(pod).or_else(last)
}

fn only_stops<'a>(tree: &Tree<'a>, pod: &Pod<'a>) -> bool {
    let stops = |task: &&'a Span| {
        reason(task) == Some(TERMINATION) || tree.steps(task).iter().any(|step| step.name.starts_with("cri.Stop"))
    };
    pod.creation.is_none() && pod.tasks.iter().any(stops)
}

/// Follows a status write to the status writes of the controllers that reacted to it. This finds the end of a rollout
/// whose controller did not mark it.
fn last_report<'a>(tree: &Tree<'a>, write: &'a Span) -> &'a Span {
    /// More than the length of any chain of owners.
    const MAX_REPORTS: usize = 8;
    let next = |write: &&'a Span| {
        let reactions =
            tree.children(write).iter().filter(|child| matches!(Action::of(child), Some(Action::Reconcile { .. })));
        reactions.flat_map(|reconcile| tree.steps(reconcile)).find(|step| is_status_write(step))
    };
    std::iter::successors(Some(write), next).take(MAX_REPORTS).last().unwrap_or(write)
}
