//! A remedy as data: the writes that would undo a change or correct a fault. `why` never makes them.

use serde::Serialize;
use serde_json::{Value, json};
use trireme_machinery::{meta, patch::json::Patch, time};

use crate::model::difference::Field;
use crate::model::text::{namespace_arg, quoted};
use crate::model::{Facts, Finding, Object, Reason, Subject, graph, history, references};
use crate::report::changes::{self, Edit};
use crate::report::{managers, suspects::Suspect};
use crate::rules::pod::sockets::Sockets;
use crate::rules::{behavior, configuration};

/// A longer patch is not printed as a command.
const MAX_COMMAND_PATCH_BYTES: usize = 400;
/// To create one of these again would not bring its content back.
const IRREPLACEABLE_KINDS: [&str; 5] = ["Job", "PersistentVolume", "PersistentVolumeClaim", "Pod", "Secret"];
const RESTARTED_AT: &str = "kubectl.kubernetes.io/restartedAt";

/// One write of a remedy.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Step {
    /// `patch`, `create` or `delete`.
    pub action: &'static str,
    /// The object's API version.
    pub api_version: String,
    /// The object's kind, namespace and name.
    #[serde(flatten)]
    pub target: Subject,
    /// For a patch, `json` or `merge`, as `kubectl patch --type` takes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub patch_type: Option<&'static str>,
    /// The patch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub patch: Option<Value>,
    /// The object to create.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub object: Option<Value>,
}

impl Step {
    fn new(action: &'static str, target: &Object) -> Self {
        let api_version = match (target.text("/apiVersion"), target.kind()) {
            // The items of a list have none.
            ("", "Deployment" | "StatefulSet" | "DaemonSet") => "apps/v1",
            ("", _) => "v1",
            (version, _) => version,
        };
        let mut subject = target.subject();
        // A custom kind may have its group appended.
        subject.kind.truncate(subject.kind.find('.').unwrap_or(subject.kind.len()));
        Self {
            action,
            api_version: api_version.to_owned(),
            target: subject,
            patch_type: None,
            patch: None,
            object: None,
        }
    }

    fn patch(target: &Object, patch: Value) -> Self {
        let patch_type = if patch.is_array() { "json" } else { "merge" };
        Self { patch_type: Some(patch_type), patch: Some(patch), ..Self::new("patch", target) }
    }

    fn restart(facts: &Facts, workload: &Object) -> Self {
        let annotations = json!({RESTARTED_AT: time::format(facts.now)});
        Self::patch(workload, json!({"spec": {"template": {"metadata": {"annotations": annotations}}}}))
    }

    /// The command that makes this write, unless it is too long.
    fn command(&self) -> Option<String> {
        let Subject { kind, namespace, name } = &self.target;
        let group =
            self.api_version.split_once('/').map(|(group, _)| group).filter(|group| crate::is_custom_group(group));
        let kind = group.map_or_else(|| kind.to_lowercase(), |group| format!("{}.{group}", kind.to_lowercase()));
        let object = format!("{}{}", quoted(&format!("{kind}/{name}")), namespace_arg(namespace));
        match (&self.patch, self.action) {
            (Some(patch), _) if patch["spec"]["template"]["metadata"]["annotations"][RESTARTED_AT].is_string() => {
                Some(format!("kubectl rollout restart {object}"))
            }
            (Some(patch), _) => {
                let patch = Some(patch.to_string()).filter(|patch| patch.len() <= MAX_COMMAND_PATCH_BYTES)?;
                Some(format!("kubectl patch {object} --type={} -p {}", self.patch_type?, quoted(&patch)))
            }
            (None, "delete") => Some(format!("kubectl delete {object}")),
            (None, _) => None,
        }
    }
}

/// The fault with the way back to the last good state, and its writes. There are none if they would show a credential.
pub(crate) fn undo(facts: &Facts, suspect: &Suspect<'_>, mut fault: Finding) -> (Finding, Vec<Step>) {
    let edit = &suspect.edit;
    // To undo the wrong change could do harm.
    if suspect.rival.is_some() {
        return (fault, Vec::new());
    }
    if !suspect.has_evidence {
        return (fault.next("only its timing points to that change, so check it before you undo it"), Vec::new());
    }
    // An object that was created wrong has no earlier version.
    let Some(before) = edit.before else {
        let steps = correct(facts, &fault);
        return (fault, steps);
    };
    let follow_ups = follow_ups(facts, edit);

    let targets = follow_ups.iter().map(|step| &step.target).chain([&edit.object]);
    let loss = targets.filter_map(|it| facts.get(it)).find_map(|object| loss(facts, object, &edit.fields));
    let managed = managers::undo(facts, edit);
    if managed.is_none() && IRREPLACEABLE_KINDS.contains(&before.kind()) {
        return (fault, Vec::new());
    }
    if let Some(source) = lost_source(facts, edit).filter(|_| managed.is_none()) {
        let step =
            format!("an undo would need {source}, which no longer exists: restore that first, or correct the field");
        return (fault.next(step), Vec::new());
    }
    let first = restore(edit, before).filter(|_| managed.is_none());
    let later = Vec::from_iter(follow_ups.iter().filter_map(Step::command));
    let (loss, undo, afterwards) = match managed {
        Some((of_tool, undo)) => {
            (of_tool.or(loss), undo, (!later.is_empty()).then(|| format!("afterwards: {}", later.join(" && "))))
        }
        None => {
            let command = first.as_ref().and_then(Step::command).unwrap_or_else(|| restore_from_history(facts, edit));
            (loss, [vec![command], later].concat().join(" && "), None)
        }
    };
    let undo = format!("to undo the change: {undo}");
    let others = edit.fields.iter().find(|it| edit.write_of(Some(it)).revision != suspect.change.revision);
    let note = others.map(|field| format!("that also undoes another change that may be the cause, of {}", field.path));
    fault = loss.into_iter().chain([undo]).chain(afterwards).chain(note).fold(fault, Finding::next);
    (fault, first.map(|first| [vec![first], follow_ups].concat()).unwrap_or_default())
}

/// What a workload would lack after the undo. Its old Pods may still run, but no new one could start.
fn lost_source(facts: &Facts, edit: &Edit<'_>) -> Option<String> {
    let current = edit.after.filter(|it| it.is_workload())?;
    let patch = Patch::decode(&edit.fields.iter().map(Field::undo).collect()).ok()?;
    let missing = references::missing(facts, current);
    references::missing(facts, &Object(patch.apply(&current.0).ok()?)).into_iter().find(|it| !missing.contains(it))
}

/// The data that a workload loses if these of its fields are set back, or if it is restarted.
fn loss(facts: &Facts, workload: &Object, fields: &[Field]) -> Option<String> {
    let shrinks = fields.iter().any(|it| it.path == "spec.replicas" && it.before.as_i64() < it.after.as_i64());
    if shrinks && workload.text("/spec/persistentVolumeClaimRetentionPolicy/whenScaled") == "Delete" {
        return Some(format!("the undo deletes the claims and the data of the Pods that it removes from {workload}"));
    }
    let has_ready_pod =
        workload.is_workload() && graph::Graph::of(facts, workload).pods.iter().any(|pod| pod.is_ready());
    let path = behavior::ephemeral_data(workload).filter(|_| has_ready_pod)?;
    Some(format!("if the undo replaces a Pod of {workload}, it deletes the data in its emptyDir volume at {path}"))
}

fn restore(edit: &Edit<'_>, before: &Object) -> Option<Step> {
    let fields = &edit.fields;
    let step = match edit.after {
        _ if before.containers().any(changes::has_password_option) => return None,
        None => Step { object: Some(manifest(before)), ..Step::new("create", before) },
        Some(_) => Step::patch(before, fields.iter().map(Field::undo).collect()),
    };
    let is_confidential = step.object.iter().any(|object| changes::is_confidential("", object))
        || fields.iter().any(|field| changes::is_confidential(&field.path, &field.before));
    (!is_confidential).then_some(step)
}

fn restore_from_history(facts: &Facts, edit: &Edit<'_>) -> String {
    if !history::has_recorder(facts) {
        return format!(
            "find the revision that works, for kubectl rollout undo: kubectl rollout history {}",
            edit.object.arguments()
        );
    }
    let at = edit.writes[0].time - jiff::SignedDuration::from_micros(1);
    let verb = if edit.after.is_none() { "create" } else { "replace" };
    format!(
        "trireme history {} --at {at} -o json | jq 'del(.metadata.resourceVersion, .metadata.uid, .status)' \
         | kubectl {verb} -f -",
        edit.object.arguments()
    )
}

/// Running programs do not read their configuration again, and a StatefulSet does not replace a Pod that is not ready.
fn follow_ups(facts: &Facts, edit: &Edit<'_>) -> Vec<Step> {
    let Subject { kind, namespace, name } = &edit.object;
    let mut steps = Vec::new();
    let mut sets = Vec::from_iter(facts.find(kind, namespace, name).filter(|_| kind == "StatefulSet"));
    let workloads =
        ["Deployment", "StatefulSet", "DaemonSet"].into_iter().flat_map(|it| facts.in_namespace(it, namespace));
    for workload in workloads.filter(|_| kind == "ConfigMap" && edit.after.is_some()) {
        let has_read_it = |pod: &&Object| {
            let is_new = pod.creation_timestamp().is_some_and(|at| at.as_second() >= edit.writes[0].time.as_second());
            is_new || !pod.is_ready()
        };
        let uses_it = references::of_pod(workload).iter().any(|it| it.kind == *kind && it.name == *name);
        if uses_it && graph::Graph::of(facts, workload).pods.iter().any(has_read_it) {
            steps.push(Step::restart(facts, workload));
            sets.extend((workload.kind() == "StatefulSet").then_some(workload));
        }
    }
    let pods = sets.iter().flat_map(|set| facts.controlled("Pod", set));
    steps.extend(pods.filter(|pod| pod.is_active() && !pod.is_ready()).map(|pod| Step::new("delete", pod)));
    steps
}

fn manifest(deleted: &Object) -> Value {
    let mut manifest = deleted.0.clone();
    if let Some(fields) = manifest.as_object_mut() {
        fields.remove("status");
    }
    if let Some(metadata) = manifest["metadata"].as_object_mut() {
        metadata.retain(|key, _| matches!(key.as_str(), "name" | "namespace" | "labels" | "annotations"));
    }
    // It repeats the whole object.
    meta::remove_annotation(&mut manifest, "kubectl.kubernetes.io/last-applied-configuration");
    manifest
}

/// The writes that correct a fault for which no change is known, where only one correction is possible.
pub(crate) fn correct(facts: &Facts, finding: &Finding) -> Vec<Step> {
    let cited = |kind: &str| finding.objects().filter(|it| it.kind == kind).find_map(|it| facts.get(it));
    let step = match finding.reason {
        Reason::NoEndpoints => ["Deployment", "StatefulSet"]
            .into_iter()
            .find_map(cited)
            .filter(|workload| workload.number("/spec/replicas") == Some(0))
            .map(|workload| Step::patch(workload, json!({"spec": {"replicas": 1}}))),
        Reason::StaleConfiguration => cited("Pod")
            .and_then(|pod| configuration::restartable_owner(facts, pod))
            .map(|workload| Step::restart(facts, workload)),
        Reason::OutdatedPodNotReady => cited("Pod").map(|pod| Step::new("delete", pod)),
        Reason::NotListening => {
            cited("Service").zip(cited("Pod")).and_then(|(service, pod)| retarget(facts, service, pod))
        }
        _ => None,
    };
    // A tool that manages the object would overwrite a patch of its spec.
    Vec::from_iter(step.filter(|step| {
        finding.reason == Reason::StaleConfiguration || !facts.get(&step.target).is_some_and(managers::is_managed)
    }))
}

fn retarget(facts: &Facts, service: &Object, pod: &Object) -> Option<Step> {
    let [port] = service.list("/spec/ports") else { return None };
    let [socket] = &Sockets::of(facts, pod)?.ports()[..] else { return None };
    let patch = json!([{"op": "replace", "path": "/spec/ports/0/targetPort", "value": socket["port"]}]);
    (socket["protocol"] == port["protocol"] && socket["port"] != port["targetPort"])
        .then(|| Step::patch(service, patch))
}
