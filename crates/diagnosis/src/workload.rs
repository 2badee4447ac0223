//! Diagnoses a workload: its controller, the creation of its Pods, or the Pods themselves.

use std::collections::BTreeMap;

use crate::answer::{Answer, Component};
use crate::facts::Facts;
use crate::leaders::{Leader, LeaderState};
use crate::object::Object;
use crate::text::{count as counted, quoted};
use crate::{calls, cronjob, deletion, denial, pod};

/// Kinds whose controllers create Pods or other workloads.
const KINDS: [&str; 7] =
    ["Deployment", "ReplicaSet", "StatefulSet", "DaemonSet", "ReplicationController", "Job", "CronJob"];

/// Whether the kind is one of these.
pub(crate) fn is_workload(kind: &str) -> bool {
    KINDS.contains(&kind)
}

/// Diagnoses a workload.
pub(crate) fn answer(facts: &Facts, workload: &Object) -> Option<Answer> {
    if workload.condition("Complete").is_some_and(|condition| condition.status == "True") {
        return None;
    }
    let found = creation_rejected(facts, workload)
        .or_else(|| managed_elsewhere(workload))
        .or_else(|| unobserved(facts, workload))
        .or_else(|| failed_job(facts, workload))
        .or_else(|| blocked_dependent(facts, workload))
        .or_else(|| halted(workload))
        .or_else(|| awaits_termination(facts, workload))
        .or_else(|| awaits_deletion(workload))
        .or_else(|| incomplete(facts, workload))
        .or_else(|| uncounted(facts, workload));
    found.map(|answer| with_state(workload, answer))
}

/// Adds the workload's state to the diagnosis of one of its parts.
fn with_state(workload: &Object, answer: Answer) -> Answer {
    let answer = answer.field(workload, "status", count(workload));
    match workload.condition("Progressing").filter(|condition| condition.status == "False") {
        Some(condition) => answer.condition(workload, &condition),
        None => answer,
    }
}

/// `1 of 2 Pods are ready`.
pub(crate) fn count(workload: &Object) -> String {
    let number = |path: &str| workload.number(path).unwrap_or_default();
    match workload.kind() {
        "DaemonSet" => {
            let (ready, wanted) = (number("/status/numberReady"), number("/status/desiredNumberScheduled"));
            format!("{ready} of {wanted} Pods are ready")
        }
        "Job" => {
            let (done, wanted) = (number("/status/succeeded"), workload.number("/spec/completions").unwrap_or(1));
            format!("{done} of {wanted} Pods have succeeded")
        }
        "CronJob" => format!("it runs at {}", workload.text("/spec/schedule")),
        _ => format!("{} of {} Pods are ready", number("/status/readyReplicas"), wanted(workload)),
    }
}

/// The desired number of Pods.
fn wanted(workload: &Object) -> i64 {
    match workload.kind() {
        "DaemonSet" => workload.number("/status/desiredNumberScheduled").unwrap_or_default(),
        "Job" => workload.number("/spec/parallelism").unwrap_or(1),
        "CronJob" => 0,
        _ => workload.number("/spec/replicas").unwrap_or(1),
    }
}

/// Its controller's request to create an object was rejected.
fn creation_rejected(facts: &Facts, workload: &Object) -> Option<Answer> {
    let what = format!("a Pod of {workload}");
    if let Some(failure) = workload.condition("ReplicaFailure").filter(|condition| condition.status == "True") {
        let answer = denial::answer(&what, failure.message)?;
        return Some(answer.condition(workload, &failure));
    }
    // Without such a condition, the event counts while Pods are missing.
    let has_condition = matches!(workload.kind(), "Deployment" | "ReplicaSet" | "ReplicationController");
    let is_short = is_below(pods(facts, workload).len(), wanted(workload).max(1));
    if has_condition || is_finished(workload) || !is_short {
        return None;
    }
    let event = facts.event(workload, &["FailedCreate"])?;
    denial::answer(&what, event.note()).map(|answer| answer.event(event))
}

/// A Job that the Job controller leaves to another, which has not started it.
fn managed_elsewhere(job: &Object) -> Option<Answer> {
    let manager = job.at("/spec/managedBy").as_str().filter(|manager| *manager != "kubernetes.io/job-controller")?;
    let sentence = format!("{job} is managed by {manager}, which has not started it.");
    let answer =
        Answer::new(Component::Controllers, "ManagedExternally", sentence).field(job, "spec.managedBy", manager);
    (job.at("/status/startTime").is_null() && !is_suspended(job))
        .then(|| answer.next(format!("check that {manager} is running")))
}

/// Its controller has not observed its current generation.
fn unobserved(facts: &Facts, workload: &Object) -> Option<Answer> {
    let generation = workload.number("/metadata/generation").unwrap_or_default();
    let (is_behind, path) = match workload.kind() {
        "CronJob" => return cronjob::answer(facts, workload),
        "Job" => (workload.at("/status/startTime").is_null() && !is_suspended(workload), "status.startTime"),
        _ => (
            workload.number("/status/observedGeneration").unwrap_or_default() < generation,
            "status.observedGeneration",
        ),
    };
    let seen = workload.at(&format!("/{}", path.replace('.', "/")));
    let behind = format!("{seen} (metadata.generation is {generation})");
    is_behind.then(|| controllers(facts, workload, "has not acted on it yet").field(workload, path, behind))
}

/// It waits for its controller.
pub(crate) fn controllers(facts: &Facts, workload: &Object, what: &str) -> Answer {
    let kind = workload.kind();
    let state = Leader::Controllers.state(facts);
    let outage_note = Leader::Controllers.outage_note(facts);
    let reason = if matches!(state, LeaderState::Expired(_)) { "ControllersNotRunning" } else { "NotObserved" };
    let sentence = format!("The controller of {workload} {what}{outage_note}.");
    let answer = Answer::new(Component::Controllers, reason, sentence).since(workload.written());
    answer.next(format!("check that the {kind} controller is running"))
}

pub(crate) fn is_finished(workload: &Object) -> bool {
    ["Complete", "Failed"].iter().any(|kind| workload.condition(kind).is_some_and(|c| c.status == "True"))
}

/// A Job that failed.
fn failed_job(facts: &Facts, workload: &Object) -> Option<Answer> {
    let failed = workload.condition("Failed").filter(|c| c.status == "True" && workload.kind() == "Job")?;
    let pods = pods(facts, workload);
    let culprit =
        pods.iter().filter(|pod| pod.text("/status/phase") == "Failed").find_map(|pod| pod::answer(facts, pod));
    let answer = culprit.unwrap_or_else(|| {
        Answer::new(Component::Workload, failed.reason, format!("{workload} failed: {}", failed.message))
    });
    Some(answer.condition(workload, &failed))
}

/// An object that it owns is blocked: another workload, or a Pod.
fn blocked_dependent(facts: &Facts, workload: &Object) -> Option<Answer> {
    let next = match workload.kind() {
        "Deployment" => "ReplicaSet",
        "CronJob" => "Job",
        _ => return of_own_pods(facts, workload),
    };
    let mut owned: Vec<&Object> = facts.all(next).filter(|one| one.is_of(workload)).collect();
    // The newest first: that is the one that a roll-out waits for.
    let revision =
        |one: &&Object| one.annotation("deployment.kubernetes.io/revision").parse::<i64>().unwrap_or_default();
    owned.sort_by_key(|one| std::cmp::Reverse((revision(one), one.created())));
    owned.truncate(if workload.kind() == "CronJob" { 1 } else { owned.len() });
    owned.into_iter().filter(|one| wanted(one) > 0).find_map(|one| answer(facts, one))
}

/// Diagnoses its active Pods, or its failed Pods if too few are active.
fn of_own_pods(facts: &Facts, workload: &Object) -> Option<Answer> {
    let (finished, active): (Vec<&Object>, Vec<&Object>) =
        pods(facts, workload).into_iter().partition(|pod| matches!(pod.text("/status/phase"), "Succeeded" | "Failed"));
    let is_short = workload.kind() == "Job" || is_below(active.len(), wanted(workload));
    of_pods(facts, &active).or_else(|| if is_short { of_pods(facts, &finished) } else { None })
}

/// Whether there are fewer than wanted.
fn is_below(existing: usize, wanted: i64) -> bool {
    usize::try_from(wanted).is_ok_and(|wanted| existing < wanted)
}

fn pods<'a>(facts: &'a Facts, workload: &Object) -> Vec<&'a Object> {
    facts.all("Pod").filter(|pod| pod.is_of(workload)).collect()
}

/// The most common diagnosis of these Pods. Terminating ones are skipped, since they are being replaced.
pub(crate) fn of_pods(facts: &Facts, pods: &[&Object]) -> Option<Answer> {
    let remaining: Vec<&&Object> = pods.iter().filter(|pod| pod.deleted().is_none()).collect();
    let mut found: BTreeMap<(Component, String), Vec<Answer>> = BTreeMap::new();
    for answer in remaining.iter().filter_map(|pod| pod::answer(facts, pod)) {
        found.entry((answer.component, answer.reason.clone())).or_default().push(answer);
    }
    let most = found.into_values().max_by_key(|same| (same.len(), std::cmp::Reverse(same[0].component)))?;
    let (same, all) = (most.len(), remaining.len());
    let mut first = most.into_iter().next()?;
    if same > 1 {
        first.sentence = format!("{} This affects {same} of {all} Pods.", with_full_stop(&first.sentence));
    }
    Some(first)
}

fn with_full_stop(sentence: &str) -> String {
    if sentence.ends_with(['.', '!', '?']) { sentence.to_owned() } else { format!("{sentence}.") }
}

fn is_suspended(workload: &Object) -> bool {
    workload.at("/spec/suspend") == true
}

/// It is paused or suspended.
fn halted(workload: &Object) -> Option<Answer> {
    let kind = workload.kind().to_lowercase();
    let n = crate::text::flag(workload.namespace());
    if is_suspended(workload) {
        let sentence = format!("{workload} is suspended: it starts nothing.");
        let answer = Answer::new(Component::Client, "Suspended", sentence).field(workload, "spec.suspend", "true");
        let patch = "--type=merge -p '{\"spec\":{\"suspend\":false}}'";
        return Some(answer.next(format!("kubectl patch {kind} {} {patch}{n}", quoted(workload.name()))));
    }
    let updated = workload.number("/status/updatedReplicas").unwrap_or_default();
    (workload.at("/spec/paused") == true && updated < wanted(workload)).then(|| {
        let sentence = format!("{workload} is paused: changes are not rolled out.");
        let answer =
            Answer::new(Component::Client, "DeploymentPaused", sentence).field(workload, "spec.paused", "true");
        answer.next(format!("kubectl rollout resume {kind} {}{n}", quoted(workload.name())))
    })
}

/// A StatefulSet replaces a Pod only once it is gone, and so does a Job that is configured to wait.
fn awaits_termination(facts: &Facts, workload: &Object) -> Option<Answer> {
    let waits = workload.kind() == "StatefulSet" || workload.text("/spec/podReplacementPolicy") == "Failed";
    pods(facts, workload).into_iter().filter(|_| waits).find_map(|pod| deletion::answer(facts, pod))
}

/// With the `OnDelete` strategy, a new template reaches only the Pods that a user deletes.
fn awaits_deletion(workload: &Object) -> Option<Answer> {
    let updated = workload.number("/status/updatedReplicas").or(workload.number("/status/updatedNumberScheduled"));
    let outdated = wanted(workload) - updated.unwrap_or_default();
    let exist = workload.number("/status/replicas").or(workload.number("/status/currentNumberScheduled"));
    if workload.text("/spec/updateStrategy/type") != "OnDelete" || outdated <= 0 || exist < Some(wanted(workload)) {
        return None;
    }
    let sentence =
        format!("{workload} updates a Pod only when it is deleted; {outdated} of {} are outdated.", wanted(workload));
    let answer = Answer::new(Component::Client, "UpdateOnDelete", sentence);
    Some(answer.field(workload, "spec.updateStrategy.type", "OnDelete").next("delete the outdated Pods one at a time"))
}

/// No Pod has a fault, but some are missing.
fn incomplete(facts: &Facts, workload: &Object) -> Option<Answer> {
    if is_finished(workload) || matches!(workload.kind(), "CronJob") {
        return None;
    }
    if workload.kind() == "DaemonSet" && wanted(workload) == 0 {
        let sentence = format!("No node matches the node selector, affinity and tolerations of {workload}.");
        let answer = Answer::new(Component::Scheduler, "NodeAffinity", sentence);
        return Some(
            answer.field(workload, "status.desiredNumberScheduled", "0").next("kubectl get nodes --show-labels"),
        );
    }
    if workload.kind() == "Deployment" {
        let is_missing = wanted(workload) > 0 && facts.lacks("ReplicaSet", |one| one.is_of(workload));
        return is_missing.then(|| controllers(facts, workload, "has not created a ReplicaSet for it"));
    }
    let existing = pods(facts, workload).into_iter().filter(|pod| pod.deleted().is_none()).count();
    let missing = usize::try_from(wanted(workload)).unwrap_or_default().saturating_sub(existing);
    // Jobs near completion and ordered StatefulSets create fewer Pods at a time.
    let is_steady = matches!(workload.kind(), "ReplicaSet" | "ReplicationController" | "DaemonSet") || existing == 0;
    (missing > 0 && is_steady && facts.knows("Pod"))
        .then(|| controllers(facts, workload, &format!("has yet to create {}", counted(missing, "Pod"))))
}

/// Its own status says that Pods are not ready, and no Pod shows why.
fn uncounted(facts: &Facts, workload: &Object) -> Option<Answer> {
    let ready = match workload.kind() {
        "DaemonSet" => "/status/numberReady",
        "Job" | "CronJob" => return None,
        _ => "/status/readyReplicas",
    };
    if workload.number(ready).unwrap_or_default() >= wanted(workload) {
        return None;
    }
    if facts.knows("Pod") {
        return Some(controllers(facts, workload, "has not yet observed that its Pods are ready"));
    }
    let known = format!("{workload}: {}.", count(workload));
    let unknown = || Answer::new(Component::Workload, "PodsNotReady", known.clone());
    Some(calls::hidden(facts, "pods", &known).unwrap_or_else(unknown))
}
