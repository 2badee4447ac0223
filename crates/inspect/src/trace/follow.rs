//! Follows a critical path into other traces: to the changes that ended its waits, and to work that went on there.

use std::collections::{BTreeSet, HashMap};

use jiff::{SignedDuration, Timestamp};
use trireme_history::Action;
use trireme_telemetry::attributes::{OBJECT, USER};

use super::breakdown::{Breakdown, Unblocker, WaitTime, period};
use super::tree::{Subject, Tree};
use super::waterfall::{format_duration, short_name};
use super::{Span, deletion, is_request, notes, now};
use crate::access::Api;
use crate::history::{self, Target};

/// How many other traces are read, and for how many waits the history is read.
const MAX_LOOKUPS: usize = 8;
/// By default, a trace ends after this time, whether or not its rollout has.
const TRACE_WINDOW: SignedDuration = SignedDuration::from_mins(10);

/// Explains where the time of the trace `id` went. If the trace has several workloads, the path is that of `target`,
/// which is a resource such as `deployments.apps` and a name in the namespace of `api`.
///
/// `fetch` returns the spans of another trace, or none if they are not available.
pub async fn explain<F: Future<Output = Vec<Span>>>(
    api: &Api,
    id: &str,
    spans: &[Span],
    target: Option<(&str, &str)>,
    fetch: impl Fn(String) -> F,
) -> Breakdown {
    let resource = target.map(|(resource, _)| resource);
    let target = target.map(|(resource, name)| Subject::new(resource, &api.namespace, name));
    let other_trace = |wait: &WaitTime| Some(wait.ending_span?.trace_id().to_string()).filter(|other| other != id);
    let (finalizers, unknown) = deletion::waits(api, spans, target).await;
    let mut spans = [spans, &finalizers].concat();
    let mut others = HashMap::new();
    let mut breakdown = Breakdown::new(&spans, target, now());
    while others.len() < MAX_LOOKUPS {
        let mut unread = breakdown.waits.iter().filter_map(|wait| Some((wait.start, other_trace(wait)?)));
        let Some((since, other)) = unread.find(|(_, other)| !others.contains_key(other)) else { break };
        let fetched = fetch(other.clone()).await;
        spans.extend(continuation(&spans, &fetched, since));
        others.insert(other, fetched);
        breakdown = Breakdown::new(&spans, target, now());
    }
    // A controller's wait ends on a timer, in whichever trace has last queued its object.
    for wait in breakdown.waits.iter_mut().filter(|wait| wait.resource == "pods") {
        wait.ended_by = other_trace(wait).and_then(|trace| {
            let change = describe(others.get(&trace)?, &wait.ending_span?.span_id().to_string())?;
            Some(Unblocker { trace, change })
        });
    }
    let ended = breakdown.waits.iter_mut().filter(|wait| !wait.ongoing && blocking_object(&wait.message).is_some());
    for wait in ended.take(MAX_LOOKUPS) {
        if let Some(change) = recorded_change(api, wait).await.filter(|change| change.trace != id) {
            wait.ended_by = Some(change);
        }
    }
    breakdown.notes.extend(unknown);
    if let Some((resource, target)) = resource.zip(target)
        && let Some((trace, lead)) =
            previous_change(api, id, Target::new(resource.to_owned(), &api.namespace, target.name)).await
        && was_rolling_out(&fetch(trace.clone()).await, target, period(&breakdown.path).start)
    {
        let lead = format_duration(lead);
        breakdown
            .notes
            .push(format!("this change came during a rollout that had started {lead} earlier, in the trace {trace}"));
    }
    breakdown
}

/// The trace of the last change to an object before the trace `id`, and how many microseconds earlier it started.
async fn previous_change(api: &Api, id: &str, target: Target<'_>) -> Option<(String, u64)> {
    let changes = history::history(api, &target, &[]).await.ok()?.changes;
    let first_of = |trace: &str| changes.iter().position(|change| change.origin.trace_id == trace);
    let own = first_of(id)?;
    let trace = &changes[..own].iter().rfind(|it| !it.status_only && !it.origin.trace_id.is_empty())?.origin.trace_id;
    let lead = changes[own].origin.time.duration_since(changes[first_of(trace)?].origin.time);
    Some((trace.clone(), lead.as_micros().try_into().ok().filter(|_| lead < TRACE_WINDOW)?))
}

fn was_rolling_out(spans: &[Span], workload: Subject<'_>, at: u64) -> bool {
    let tree = Tree::new(spans);
    notes::unfinished_rollouts(&tree).iter().any(|unfinished| unfinished.is(workload))
        || tree.completions().iter().any(|(subject, completion)| subject.is(workload) && completion.start > at)
}

/// The work that another trace has done for the objects of this one since a time, and all that followed from it.
fn continuation(own: &[Span], other: &[Span], since: u64) -> Vec<Span> {
    let subjects = BTreeSet::from_iter(Tree::new(own).tasks.into_keys());
    let tree = Tree::new(other);
    let continues = |span: &Span| {
        let is_own = Subject::of(span).is_some_and(|subject| subjects.contains(&subject));
        is_own && span.start >= since && tree.is_task(span) && !is_request(span)
    };
    other.iter().filter(|span| tree.lineage(span).any(continues)).cloned().collect()
}

/// Describes the request from which a span follows.
fn describe(spans: &[Span], id: &str) -> Option<String> {
    let tree = Tree::new(spans);
    let request = tree.lineage(tree.get(id)?).filter(|span| is_request(span)).last()?;
    let object = request.attribute(OBJECT).map(|name| format!(" {name}")).unwrap_or_default();
    Some(format!("{}{object} by {}", short_name(&request.name), request.attribute(USER)?))
}

/// The resource and the name of the object that an error blames. Components retry such errors on a timer, so they never
/// see the change that resolves one.
fn blocking_object(message: &str) -> Option<(String, &str)> {
    if let Some((_, rest)) = message.split_once("exceeded quota: ") {
        return Some(("resourcequotas".to_owned(), rest.split_once(',')?.0));
    }
    let (before, _) = message.split_once("\" not found")?;
    let (before, name) = before.rsplit_once(" \"")?;
    let kind = before.rsplit(' ').next()?;
    matches!(kind, "configmap" | "secret" | "serviceaccount").then(|| (format!("{kind}s"), name))
}

/// The last change during a wait to the object that it blames.
async fn recorded_change(api: &Api, wait: &WaitTime) -> Option<Unblocker> {
    let (resource, name) = blocking_object(&wait.message)?;
    let target = Target::new(resource.clone(), &wait.namespace, name);
    let changes = history::history(api, &target, &[]).await.ok()?.changes;
    let time = |micros: u64| Timestamp::from_microsecond(i64::try_from(micros).ok()?).ok();
    let period = time(wait.start)?..=time(wait.start + wait.micros)?;
    let change = changes.into_iter().rfind(|change| !change.status_only && period.contains(&change.origin.time))?;
    let verb = match change.action {
        Action::Created => "creation",
        Action::Deleted => "deletion",
        Action::Updated | Action::Observed => "update",
    };
    let text = format!("the {verb} of {resource} {name} by {}", change.origin.user);
    Some(Unblocker { trace: change.origin.trace_id, change: text })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::trace::tests::Recording;

    #[test]
    fn an_error_names_the_object_that_blocks() {
        for (message, expected) in [
            (r#"MountVolume.SetUp failed for volume "v" : configmap "late" not found"#, Some(("configmaps", "late"))),
            (r#"secret "key" not found"#, Some(("secrets", "key"))),
            (r#"pods "a" is forbidden: exceeded quota: small, requested: pods=1"#, Some(("resourcequotas", "small"))),
            (r#"driver "disk" not found"#, None),
        ] {
            assert_eq!(blocking_object(message), expected.map(|(resource, name)| (resource.to_owned(), name)));
        }
    }

    #[test]
    fn the_path_goes_on_in_the_trace_that_took_the_pod_over() {
        let mut own = Recording::default();
        let creation = own.request("", "POST pods", "a", 0);
        let binding = own.schedule(&creation, "a", 10);
        own.wait(&binding, "pods/a", "image pull", 20..500);
        let mut other = Recording { prefix: "other", ..Recording::default() };
        let edit = other.request("", "PATCH pods", "a", 480);
        let ready = other.ready(&edit, "a", 500);
        other.ready(&edit, "unrelated", 900);

        let added = continuation(&own.spans, &other.spans, 20);
        assert_eq!(Breakdown::new(&[own.spans, added].concat(), None, 2000).total, 510);
        assert_eq!(describe(&other.spans, &ready).as_deref(), Some("PATCH pods a by ann"));
    }
}
