//! PodDisruptionBudgets: whether the API server would allow an eviction now, and which drain is blocked.

use trireme_machinery::{labels::Selector, meta::MIRROR};

use crate::model::text::quoted;
use crate::model::{Component, Facts, Finding, Object, Reason, Subject};
use crate::rules::workload;

/// Why a budget allows no disruption.
pub(crate) fn diagnose(facts: &Facts, budget: &Object) -> Option<Finding> {
    let disallowed = budget.condition("DisruptionAllowed").filter(|condition| condition.status != "True");
    // A failed sync also leaves observedGeneration behind.
    if let Some(failed) = disallowed.filter(|condition| condition.reason == "SyncFailed") {
        let sentence =
            format!("The controllers cannot compute the allowed disruptions of {budget}: {}", failed.message);
        let lacks_owner = failed.message.contains("scale") || failed.message.contains("no controllers");
        let component = if lacks_owner { Component::Client } else { Component::Controllers };
        let finding = Finding::new(component, Reason::SyncFailed, sentence).condition(budget, &failed);
        let remedy =
            "set spec.minAvailable to a number: maxUnavailable and percentages need an owner that can be scaled";
        return Some(if lacks_owner { finding.next(remedy) } else { finding });
    }
    if is_unobserved(budget) {
        let finding =
            workload::diagnose_controller(facts, budget, "has not counted its Pods yet, so it allows no evictions");
        return Some(finding.field(budget, "status.observedGeneration", "behind metadata.generation"));
    }
    let disallowed = disallowed?;
    let is_finished = |pod: &Object| matches!(pod.text("/status/phase"), "Succeeded" | "Failed");
    let unready: Vec<&Object> = facts
        .in_namespace("Pod", budget.namespace())
        .filter(|pod| covers(budget, pod) && !is_finished(pod) && !pod.is_ready())
        .collect();
    // Once these Pods are healthy, the budget may allow a disruption.
    if let Some(cause) = workload::diagnose_pods(facts, &unready) {
        return Some(cause.condition(budget, &disallowed));
    }
    let sentence = match budget.number("/status/expectedPods") {
        Some(0) => format!("{budget} covers no Pod."),
        _ => format!("{budget} allows no evictions: {}.", describe_counts(budget)),
    };
    let finding = Finding::new(Component::Client, Reason::InsufficientPods, sentence).condition(budget, &disallowed);
    Some(finding.next("add a replica or relax the budget"))
}

/// A healthy node that is cordoned, and whose drain may be blocked.
pub(crate) fn diagnose_cordoned(facts: &Facts, node: &Object) -> Option<Finding> {
    if node.at("/spec/unschedulable") != true {
        return None;
    }
    let finding = match blocking_budget(facts, node) {
        Some((budget, pod)) => {
            let sentence = format!(
                "{node} is healthy but cordoned: it accepts no new Pods. Draining it waits for {budget}, which protects \
                 {pod}: {}.",
                describe_counts(budget)
            );
            let finding = Finding::new(Component::Client, Reason::DisruptionBudget, sentence);
            let finding = finding.field(budget, "status.disruptionsAllowed", "0");
            finding.next(format!(
                "inspect the budget: trireme why {}",
                Subject::new("pdb", budget.namespace(), budget.name()).arguments()
            ))
        }
        None => {
            let sentence = format!("{node} is healthy but cordoned: it accepts no new Pods.");
            Finding::new(Component::Client, Reason::NodeUnschedulable, sentence)
        }
    };
    let finding = finding.field(node, "spec.unschedulable", "true");
    Some(finding.next(format!("kubectl uncordon {}", quoted(node.name()))))
}

/// A Pod that a drain of the node cannot evict now, and the budget that protects it.
fn blocking_budget<'a>(facts: &'a Facts, node: &Object) -> Option<(&'a Object, &'a Object)> {
    let is_drain_target = |pod: &&Object| {
        let is_daemon = |owner: &serde_json::Value| owner["kind"] == "DaemonSet" && owner["controller"] == true;
        let is_skipped =
            !pod.annotation(MIRROR).is_empty() || pod.list("/metadata/ownerReferences").iter().any(is_daemon);
        pod.text("/spec/nodeName") == node.name() && !is_skipped
    };
    facts.all("Pod").filter(is_drain_target).find_map(|pod| {
        let blocks = |budget: &&Object| covers(budget, pod) && protects(budget, pod);
        Some((facts.all("PodDisruptionBudget").find(blocks)?, pod))
    })
}

/// Whether its status is behind its spec, in which case the API server evicts nothing.
fn is_unobserved(budget: &Object) -> bool {
    budget.number("/status/observedGeneration").unwrap_or_default()
        < budget.number("/metadata/generation").unwrap_or_default()
}

/// Describes the desired and current healthy Pods: `it needs 1 healthy, and has 1`.
fn describe_counts(budget: &Object) -> String {
    if is_unobserved(budget) {
        return "its Pods have not been counted yet".to_owned();
    }
    let number = |field: &str| budget.number(&format!("/status/{field}")).unwrap_or_default();
    format!("it needs {} healthy, and has {}", number("desiredHealthy"), number("currentHealthy"))
}

fn covers(budget: &Object, pod: &Object) -> bool {
    let selector = Selector::from_label_selector(budget.at("/spec/selector"));
    budget.namespace() == pod.namespace() && selector.is_ok_and(|selector| selector.matches(&pod.labels()))
}

/// Whether the Pod may be evicted regardless of budgets, which protect only running Pods.
fn is_always_evictable(pod: &Object) -> bool {
    pod.deletion_timestamp().is_some() || matches!(pod.text("/status/phase"), "Succeeded" | "Failed" | "Pending")
}

fn protects(budget: &Object, pod: &Object) -> bool {
    let number = |field: &str| budget.number(&format!("/status/{field}")).unwrap_or_default();
    let (healthy, desired) = (number("currentHealthy"), number("desiredHealthy"));
    // An unready Pod does not count as healthy, so evicting it does not affect the budget.
    let is_exempt = !pod.is_ready()
        && (budget.text("/spec/unhealthyPodEvictionPolicy") == "AlwaysAllow" || (desired > 0 && healthy >= desired));
    !is_always_evictable(pod) && !is_exempt && (is_unobserved(budget) || number("disruptionsAllowed") <= 0)
}
