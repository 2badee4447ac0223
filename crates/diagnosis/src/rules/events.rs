//! Reports the recent warning Events in a graph that no rule has used, so that an unknown fault is not called healthy.

use std::collections::BTreeMap;

use trireme_machinery::meta;

use crate::model::graph::Graph;
use crate::model::{Component, Facts, Finding, Object, Subject};

const MAX_AGE_SECS: i64 = 600;
const MAX_REASONS: usize = 3;
/// These say why a Pod was stopped, or how that failed. Others about a deleted Pod are obsolete.
const TERMINATION_REASONS: [&str; 5] =
    ["Evicted", "FailedKillPod", "FailedPreStopHook", "Preempted", "TaintManagerEviction"];
/// Controllers retry these at once.
const TRANSIENT_MESSAGES: [&str; 2] = ["the object has been modified", "already exists"];

pub(crate) fn diagnose(facts: &Facts, graph: &Graph<'_>, findings: &[Finding]) -> Vec<Finding> {
    let members = graph.members(facts);
    let current = members.iter().flat_map(|object| {
        let recovered = ["Ready", "Available", "ScalingActive"].iter().find_map(|kind| object.condition(kind));
        let recovered = recovered.filter(|condition| condition.status == "True").and_then(|condition| condition.since);
        // Rules read the Events of a Pod that is not ready, and of a claim or a Service.
        let is_covered = matches!(object.kind(), "PersistentVolumeClaim" | "Service")
            || object.kind() == "Pod" && recovered.is_none();
        let is_open = move |event: &&Object| event.text("/type") == "Warning" && event.event_last_seen() > recovered;
        facts.all_events(object).filter(move |event| !is_covered && is_open(event))
    });
    let prefixes = graph.samples.iter().filter(|pod| meta::controller(&pod.0).is_some());
    let prefixes = prefixes.map(|pod| pod.text("/metadata/generateName")).chain([graph.subject.name()]);
    let prefixes = prefixes.filter(|prefix| !prefix.is_empty());
    let prefixes = Vec::from_iter(prefixes.map(|prefix| format!("{}-", prefix.trim_end_matches('-'))));
    let is_own = |Subject { kind, name, .. }| kind == "Pod" && prefixes.iter().any(|prefix| name.starts_with(prefix));
    let terminations = TERMINATION_REASONS.iter().flat_map(|reason| facts.events_in(graph.subject.namespace(), reason));
    let terminations = terminations.filter(|event| is_own(event.regarding()));
    let is_cited = |event: &Object| findings.iter().any(|finding| finding.mentions(&[event.note()]));
    let is_news = |event: &&Object| {
        event.event_last_seen().is_some_and(|at| facts.age(at) <= MAX_AGE_SECS)
            && !TRANSIENT_MESSAGES.iter().any(|message| event.note().contains(message))
            && !is_cited(event)
    };
    let by_reason = BTreeMap::from_iter(current.chain(terminations).filter(is_news).map(|it| (it.text("/reason"), it)));
    let describe = |(reason, event): (&str, &Object)| {
        let sentence = format!("{} reported: {}", event.regarding(), event.note());
        Finding::new(Component::Workload, reason, sentence).event(event)
    };
    by_reason.into_iter().take(MAX_REASONS).map(describe).collect()
}
