//! Diagnoses a terminating namespace from the content that remains in it.

use crate::model::{Component, Facts, Finding, Object, Reason, text};
use crate::rules::deletion;
use crate::rules::leaders::Leader;

/// The namespace controller's conditions about remaining content, causes before consequences.
const CONDITIONS: [&str; 5] = [
    "NamespaceDeletionDiscoveryFailure",
    "NamespaceDeletionGroupVersionParsingFailure",
    "NamespaceFinalizersRemaining",
    "NamespaceDeletionContentFailure",
    "NamespaceContentRemaining",
];

pub(crate) fn diagnose(facts: &Facts, namespace: &Object) -> Finding {
    let deleted = namespace.deletion_timestamp();
    // The namespace controller removes its own finalizer last, and no other.
    let finalizers = namespace.list("/spec/finalizers");
    if let Some(other) = finalizers.first().filter(|_| finalizers.iter().all(|name| name != "kubernetes")) {
        let sentence = format!(
            "{namespace} stays until {other} is removed from its spec.finalizers, which no built-in controller does."
        );
        let finding = Finding::new(Component::Client, Reason::Finalizer, sentence).since(deleted);
        return finding.next("remove it with a PUT to the namespace's subresource finalize: kubectl replace --raw");
    }
    let mut active = CONDITIONS.iter().filter_map(|kind| namespace.condition(kind)).filter(|c| c.status == "True");
    if deletion::controllers_unavailable(facts) || namespace.list("/status/conditions").is_empty() {
        let outage_note = Leader::Controllers.outage_note(facts);
        let sentence = format!("{namespace} is being deleted, and the controllers have not emptied it{outage_note}.");
        return Finding::new(Component::Controllers, Reason::NamespaceTerminating, sentence).since(deleted);
    }
    let Some(condition) = active.next() else {
        let sentence = format!("{namespace} is terminating: its objects are being deleted.");
        return Finding::new(Component::Controllers, Reason::NamespaceTerminating, sentence).since(deleted);
    };
    let component = match condition.kind {
        "NamespaceDeletionDiscoveryFailure" | "NamespaceDeletionGroupVersionParsingFailure" => Component::Apiserver,
        // `… has finalizers remaining: example.com/hold in 1 resource instances`
        "NamespaceFinalizersRemaining" => {
            deletion::owner_component(text::between(condition.message, "remaining: ", " in ").unwrap_or_default())
        }
        _ => Component::Controllers,
    };
    let sentence = format!("{namespace} is stuck terminating: {}", condition.message);
    let finding = Finding::new(component, condition.reason, sentence).since(deleted).condition(namespace, &condition);
    let all_active = CONDITIONS.iter().filter_map(|kind| namespace.condition(kind)).filter(|c| c.status == "True");
    let finding = all_active.fold(finding, |finding, condition| finding.condition(namespace, &condition));
    finding.next(format!(
        "inspect the remaining objects: kubectl get KIND{} -o yaml, and its metadata.finalizers",
        text::namespace_arg(namespace.name())
    ))
}
