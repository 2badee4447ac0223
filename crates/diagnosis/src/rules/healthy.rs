//! The finding when no rule found a fault. It is `Healthy` only if the rules had what they need to find one.

use crate::model::diagnosis::Certainty;
use crate::model::facts::Purpose;
use crate::model::object::is_workload;
use crate::model::{Component, Facts, Finding, Object, Reason};
use crate::rules::{behavior, generic, ingress, pod, service, workload};

/// Kinds that only hold data: once they exist, nothing more happens to them.
const DATA_ONLY_KINDS: [&str; 11] = [
    "ClusterRole",
    "ClusterRoleBinding",
    "ConfigMap",
    "ControllerRevision",
    "LimitRange",
    "Namespace",
    "PriorityClass",
    "Role",
    "RoleBinding",
    "Secret",
    "ServiceAccount",
];

/// `unread` are the kinds of its Pods and workloads that could not be read.
pub(crate) fn diagnose(facts: &Facts, object: &Object, unread: &[String]) -> Finding {
    let gap = match unread.last() {
        Some(kind) => Some(format!("its {kind}s could not all be read")),
        None => unchecked_reason(facts, object),
    };
    if let Some(gap) = gap {
        let mut finding =
            Finding::new(Component::None, Reason::NotChecked, format!("No fault was found in {object}, but {gap}."));
        finding.certainty = Certainty::Unread;
        let failed = facts.calls.iter().filter(|call| call.purpose == Purpose::Related);
        let finding = failed.fold(finding, Finding::call);
        let warnings = facts.all_events(object).filter(|event| event.text("/type") == "Warning");
        return warnings.max_by_key(|event| event.event_last_seen()).into_iter().fold(finding, Finding::event);
    }
    let finding = Finding::new(
        Component::None,
        Reason::Healthy,
        format!("No fault was found in {object}{}.", describe_state(object)),
    );
    let finding = behavior::describe(facts, object).iter().fold(finding, |finding, note| finding.because(note));
    let hints = if object.kind() == "Service" { service::hints(facts, object) } else { Vec::new() };
    hints.into_iter().fold(finding, Finding::next)
}

/// Why the object could not be checked fully, as a clause for the finding.
fn unchecked_reason(facts: &Facts, object: &Object) -> Option<String> {
    let needed: &[&str] = match object.kind() {
        "Service" if object.text("/spec/type") != "ExternalName" => &["EndpointSlice"],
        "Ingress" if !ingress::has_address(object) => {
            return Some("no ingress controller has published an address for it".to_owned());
        }
        "Ingress" if object.list("/spec/tls").is_empty() => &["Service", "EndpointSlice"],
        "Ingress" => &["Service", "EndpointSlice", "Secret"],
        "HorizontalPodAutoscaler" if object.list("/status/conditions").is_empty() => {
            return Some("it has not been evaluated yet".to_owned());
        }
        "PodDisruptionBudget" if object.condition("DisruptionAllowed").is_none() => {
            return Some("it has not been evaluated yet".to_owned());
        }
        "HorizontalPodAutoscaler"
        | "Node"
        | "PersistentVolume"
        | "PersistentVolumeClaim"
        | "Pod"
        | "PodDisruptionBudget"
        | "Service" => &[],
        kind if is_workload(kind)
            || DATA_ONLY_KINDS.contains(&kind)
            || generic::healthy_condition(object).is_some() =>
        {
            &[]
        }
        kind => return Some(format!("there are no rules for the kind {kind}, and it has no Ready condition")),
    };
    needed.iter().find(|kind| !facts.is_fully_listed(kind)).map(|kind| format!("its {kind}s could not all be read"))
}

fn describe_state(object: &Object) -> String {
    match object.kind() {
        "Pod" => format!(": it is {}{}", object.text("/status/phase"), pod::restart_note(object)),
        "PersistentVolume" => format!(": it is {}", object.text("/status/phase")),
        "PersistentVolumeClaim" => format!(": it is bound to {}", object.text("/spec/volumeName")),
        "HorizontalPodAutoscaler" => {
            match object.condition("ScalingLimited").filter(|limited| limited.status == "True") {
                Some(limited) if !limited.message.is_empty() => format!(", but {}", limited.message),
                _ => String::new(),
            }
        }
        kind if is_workload(kind) => format!(": {}", workload::describe_progress(object)),
        _ => generic::healthy_condition(object)
            .map(|condition| format!(": it is {}", condition.kind))
            .unwrap_or_default(),
    }
}
