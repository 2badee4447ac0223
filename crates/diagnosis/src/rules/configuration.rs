//! Finds references that name nothing, and configuration that has changed since a container read it.

use trireme_machinery::time;

use crate::model::graph::{self, Graph};
use crate::model::references::Reference;
use crate::model::{Component, Facts, Finding, Object, Reason};
use crate::rules::behavior::loss_warning;

pub(crate) fn diagnose(facts: &Facts, graph: &Graph<'_>) -> Vec<Finding> {
    let check = |(object, reference): &(&Object, Reference)| {
        // A Pod that cannot start has a fault that says so.
        let is_reported = object.kind() == "Pod" && !object.is_ready() && !reference.field.contains("imagePull");
        let missing = reference.diagnose_missing(facts, object).filter(|_| !is_reported);
        missing
            .or_else(|| diagnose_stale(facts, object, reference))
            .or_else(|| diagnose_governing_service(facts, object, reference))
    };
    graph.references(facts).iter().filter_map(check).collect()
}

fn diagnose_stale(facts: &Facts, pod: &Object, reference: &Reference) -> Option<Finding> {
    let container = reference.read_once_by.as_deref()?;
    let status = pod.list("/status/containerStatuses").iter().find(|status| status["name"] == container)?;
    let started = time::parse(status["state"]["running"]["startedAt"].as_str()?).ok()?;
    let source = reference.resolve(facts).found()?;
    let owns_data = |manager: &&serde_json::Value| {
        ["f:data", "f:binaryData"].iter().any(|key| manager["fieldsV1"][key].is_object())
    };
    let writes = source.list("/metadata/managedFields").iter().filter(owns_data);
    let changed =
        writes.filter_map(|manager| time::parse(manager["time"].as_str()?).ok()).max().filter(|at| *at > started)?;
    let how = if reference.field.contains("env") { "environment variables" } else { "a subPath mount" };
    let sentence = format!(
        "{source} changed after container {container} of {pod} started. The container gets it through {how}, so it still has the old content."
    );
    let finding = Finding::new(Component::Client, Reason::StaleConfiguration, sentence).since(Some(changed));
    let finding =
        finding.suspecting(&[&reference.field]).field(source, "data", format!("written at {}", time::format(changed)));
    let finding = finding.field(pod, &reference.field, format!("read at {}", time::format(started)));
    Some(finding.next(restart_command(facts, pod)))
}

pub(super) fn restart_command(facts: &Facts, pod: &Object) -> String {
    match restartable_owner(facts, pod) {
        Some(owner) => format!("{}kubectl rollout restart {}", loss_warning(pod), owner.subject().arguments()),
        None => format!("{}create it again after: kubectl delete {}", loss_warning(pod), pod.subject().arguments()),
    }
}

pub(crate) fn restartable_owner<'a>(facts: &'a Facts, pod: &'a Object) -> Option<&'a Object> {
    graph::owners(facts, pod)
        .into_iter()
        .find(|owner| matches!(owner.kind(), "Deployment" | "StatefulSet" | "DaemonSet"))
}

/// A StatefulSet's Pods get DNS names only from a Service that selects them.
fn diagnose_governing_service(facts: &Facts, set: &Object, reference: &Reference) -> Option<Finding> {
    let service = reference.resolve(facts).found().filter(|_| set.kind() == "StatefulSet")?;
    let labels = set.at("/spec/template/metadata/labels").as_object()?;
    let selector = graph::selector(service).filter(|selector| !selector.matches(labels))?;
    let sentence = format!(
        "spec.serviceName of {set} names {service}, which does not select its Pods, so they have no DNS names."
    );
    let finding = Finding::new(Component::Client, Reason::ServiceNameMismatch, sentence);
    Some(
        finding
            .field(service, "spec.selector", selector.to_string())
            .next(format!("correct spec.selector of {service}")),
    )
}
