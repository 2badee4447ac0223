//! Says what a total leaves out. No I/O.

use trireme_telemetry::attributes::{CONDITION, RESOURCE};

use super::tree::{Subject, Tree};
use super::waits::is_ongoing;
use super::waterfall::format_duration;
use super::{Span, end};

/// In microseconds.
const MIN_OMITTED: u64 = 1_000_000;
const MAX_OBJECTS: usize = 3;
const WORKLOADS: [&str; 4] = ["deployment", "statefulset", "daemonset", "job"];

/// `end` is the last span of the path, if there is one.
pub(super) fn omissions<'a>(tree: &Tree<'a>, target: Option<Subject<'a>>, end: Option<&Span>) -> Vec<String> {
    if end.is_some_and(is_ongoing) {
        return Vec::new();
    }
    let is_shown = |subject: &Subject<'_>| target.is_none_or(|target| subject.is(target));
    let note = |Subject { kind, name, .. }, state| format!("the trace ends before the {kind} {name} {state}");
    let rollouts = unfinished_rollouts(tree).into_iter().filter(is_shown);
    let reports = end::operator_reports(tree);
    let unready = tree.own_writes.iter().filter(|write| write.attribute(CONDITION).is_some()).filter_map(|write| {
        let subject = Subject::of(write).filter(is_shown)?;
        let resource = write.attribute(RESOURCE)?;
        (reports.get(&subject).unwrap_or(write).attribute(CONDITION) != Some("True"))
            .then(|| format!("no operator has reported {resource}/{} as Ready in this trace", subject.name))
    });
    let rollouts = rollouts.map(|it| note(it, "was complete: it is still in progress, or went on in a later trace"));
    let mut notes = Vec::from_iter(rollouts.chain(unready).take(MAX_OBJECTS));
    let Some(end) = end else { return notes };
    let others = end::find(tree, None).into_iter().chain(tree.own_writes.last().copied());
    let omitted = others.map(|other| other.end().saturating_sub(end.end())).max().unwrap_or_default();
    if omitted >= MIN_OMITTED {
        let advice = if target.is_some() { "; pass the trace's ID to follow all its objects" } else { "" };
        notes.push(format!("the command and its other work went on for another {}{advice}", format_duration(omitted)));
    }
    notes
}

/// The workloads for which the trace has new Pods, but no completion.
pub(super) fn unfinished_rollouts<'a>(tree: &Tree<'a>) -> Vec<Subject<'a>> {
    let completions = tree.completions();
    let owner = |creation| tree.lineage(creation).filter_map(Subject::of).find(|it| WORKLOADS.contains(&it.kind));
    let mut workloads = Vec::from_iter(tree.pods().filter_map(|(_, pod)| owner(pod.creation?)));
    workloads.sort();
    workloads.dedup();
    workloads.retain(|workload| !completions.contains_key(workload));
    workloads
}
