//! Finds how long the objects that a command has deleted waited for their finalizers. The last finalizer may be removed in
//! any trace, so this reads the history.

use trireme_history::Action;
use trireme_telemetry::attributes::{FINALIZERS, RESOURCE, WAIT_STATE};

use super::Span;
use super::tree::{Subject, Tree};
use super::waits::{self, FINALIZER};
use crate::access::Api;
use crate::history::{self, Target};

const MAX_LOOKUPS: usize = 16;
const MAX_DEPENDENTS: usize = 3;

/// Returns the waits, and a note if some are unknown.
pub(super) async fn waits(api: &Api, spans: &[Span], target: Option<Subject<'_>>) -> (Vec<Span>, Option<String>) {
    let tree = Tree::new(spans);
    let is_shown = |write: &Span| Subject::of(write).is_some_and(|it| target.is_none_or(|target| it.is(target)));
    let held = tree.own_writes.iter().filter(|write| write.attribute(FINALIZERS).is_some() && is_shown(write));
    let held = Vec::from_iter(held.copied());
    let mut waits = Vec::new();
    for request in held.iter().take(MAX_LOOKUPS) {
        waits.extend(wait(api, request, describe(&tree, spans, request)).await);
    }
    let unknown = held.len() - waits.len();
    (waits, (unknown > 0).then(|| format!("the wait for finalizers is left out for {unknown} of the deleted objects")))
}

async fn wait(api: &Api, request: &Span, message: String) -> Option<Span> {
    let Subject { kind, namespace, name } = Subject::of(request)?;
    let namespace = if kind == "namespace" { "" } else { namespace };
    let target = Target::new(request.attribute(RESOURCE)?.to_owned(), namespace, name);
    let changes = history::history(api, &target, &[]).await.ok()?.changes;
    let deletions = changes.iter().filter(|change| change.action == Action::Deleted);
    let times = deletions.filter_map(|change| u64::try_from(change.origin.time.as_microsecond()).ok());
    let end = times.filter(|time| *time >= request.start).min();
    let mut wait = waits::implied(request, FINALIZER, message, request.end()..end.unwrap_or_default());
    wait.attributes.insert(WAIT_STATE.to_owned(), if end.is_some() { "ended" } else { "started" }.to_owned());
    Some(wait)
}

/// The finalizers of the object, and of the dependents that were deleted last.
fn describe<'a>(tree: &Tree<'a>, spans: &'a [Span], request: &'a Span) -> String {
    let text = |span: &Span| {
        Some(format!("{}/{} had {}", span.attribute(RESOURCE)?, Subject::of(span)?.name, span.attribute(FINALIZERS)?))
    };
    let held = spans.iter().rev().filter(|span| span.attribute(FINALIZERS).is_some());
    let dependents = held.filter(|span| tree.lineage(span).skip(1).any(|ancestor| ancestor.id == request.id));
    Vec::from_iter([request].into_iter().chain(dependents.take(MAX_DEPENDENTS)).filter_map(text)).join("; ")
}
