//! A user's change as it still affects the cluster, and the kinds of fault that it can cause.

use jiff::Timestamp;
use serde_json::Value;
use trireme_machinery::meta;

use crate::model::diagnosis::{Component, Diagnosis, Evidence, Source};
use crate::model::difference::{self, Field};
use crate::model::facts::{Facts, Lookup, Subject};
use crate::model::history::{Action, History, Write};
use crate::model::object::Object;
use crate::model::text::mentions;
use crate::model::{graph, references};
use crate::rules::claim;

const MAX_IMPLICATED: usize = 12;
const MAX_VALUE_CHARS: usize = 120;
/// The recorder's marks for the value of a Secret.
const REDACTED: &str = "(redacted)";
const REDACTED_CHANGED: &str = "(redacted, changed)";
/// Parts of the name of a variable, key or option whose value must not be printed, in lower case.
const CONFIDENTIAL_WORDS: [&str; 8] =
    ["apikey", "api_key", "credential", "passw", "private_key", "requirepass", "secret", "token"];
const SCHEDULING_FIELDS: &[&str] = &[
    "affinity",
    "labels",
    "nodeName",
    "nodeSelector",
    "ports",
    "priorityClassName",
    "replicas",
    "resources",
    "runtimeClassName",
    "schedulerName",
    "taints",
    "tolerations",
    "topologySpreadConstraints",
    "unschedulable",
    "volumes",
];

/// A recorded change to more than an object's status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// The changed object.
    pub object: Subject,
    /// The revision that the change wrote.
    pub revision: i64,
    /// When it was made.
    pub time: Timestamp,
    /// The user who made it.
    pub user: String,
    /// What changed, as in `spec.replicas: 2 → 3`.
    pub summary: String,
}

/// A change with the versions around it.
#[derive(Clone)]
pub(crate) struct Edit<'a> {
    pub(crate) change: Change,
    pub(crate) action: Action,
    pub(crate) before: Option<&'a Object>,
    pub(crate) after: Option<&'a Object>,
    /// The differences between the current object and what it would be without this change.
    pub(crate) fields: Vec<Field>,
    pub(crate) is_history_complete: bool,
}

/// Whether a user made the write, and it may still be in effect. An operator's write follows a change of its resource.
pub(crate) fn is_edit(facts: &Facts, history: &History<'_>, write: &Write) -> bool {
    let Subject { kind, namespace, name } = &history.object;
    let is_managed = facts.find(kind, namespace, name).is_some_and(|object| meta::controller(&object.0).is_some());
    let mut later = history.changes.iter().filter(|other| other.revision > write.revision);
    let is_noise = |path: &str| path.contains("metadata.annotations") && !path.contains("template.metadata");
    let is_rewritten = |path: &str| later.clone().any(|other| other.fields.iter().any(|field| field.path == path));
    write.is_by_user()
        && !(is_managed && write.user.starts_with("system:serviceaccount:"))
        && (write.action != Action::Updated
            || write.fields.iter().any(|it| !is_noise(&it.path) && !is_rewritten(&it.path)))
        && !later.any(|other| matches!(other.action, Action::Created | Action::Deleted))
}

impl<'a> Edit<'a> {
    /// `None` until the versions have been read, and if nothing is left of the change.
    pub(crate) fn new(facts: &'a Facts, history: &History<'a>, write: &Write) -> Option<Self> {
        let before = history.before(write);
        let after = history.after(write);
        let Subject { kind, namespace, name } = &history.object;
        let mut fields = Vec::new();
        if let Some((before, after)) = before.zip(after) {
            let current = match facts.look_up(kind, namespace, name) {
                Lookup::Found(current) if kind != "Secret" => current,
                _ => after,
            };
            let [current, mut before, after] = [current, before, after].map(|it| difference::specified(&it.0));
            // Those marks describe the change before this one.
            let values = before["data"].as_object_mut().into_iter().flat_map(|data| data.values_mut());
            values.filter(|value| **value == REDACTED_CHANGED).for_each(|value| *value = REDACTED.into());
            before.as_object_mut()?.retain(|_, value| !value.is_null());
            fields = difference::compare(&difference::revert(&current, &before, &after), &current);
            // A restart changes nothing but the time at which other changes take effect.
            fields.retain(|field| !is_restart(field));
            fields.retain(|field| write.action != Action::Created || !is_assigned(field));
        }
        let summary = match write.action {
            Action::Deleted if before.is_some() => "deleted",
            Action::Created if before.is_none() && after.is_some() => "created",
            _ if fields.is_empty() => return None,
            _ => "updated",
        };
        let Write { revision, time, user, action, .. } = write.clone();
        let change = Change { object: history.object.clone(), revision, time, user, summary: summary.to_owned() };
        Some(Self { change, action, before, after, fields, is_history_complete: history.is_complete })
    }
}

/// Whether the control plane sets the field, so that it differs whenever an object is recreated.
fn is_assigned(field: &Field) -> bool {
    let is_headless = [&field.before, &field.after].iter().any(|value| **value == "None");
    match field.path.as_str() {
        "spec.nodeName" | "spec.volumeName" => field.after.is_null(),
        path if path.starts_with("spec.clusterIP") => !is_headless,
        path => mentions(path, &["kube-api-access-", "controller-uid", "].nodePort", "healthCheckNodePort"]),
    }
}

fn is_restart(field: &Field) -> bool {
    let is_trigger = |key: &str| key.contains("restartedAt") || key.contains("checksum");
    let only_triggers =
        |value: &Value| value.as_object().is_none_or(|entries| entries.keys().all(|key| is_trigger(key)));
    match field.path.split_once("metadata.annotations") {
        Some((_, "")) => only_triggers(&field.before) && only_triggers(&field.after),
        Some((_, key)) => is_trigger(key),
        None => false,
    }
}

/// Whether a value may be a credential. A reference to a Secret is none.
pub(crate) fn is_confidential(path: &str, value: &Value) -> bool {
    match value {
        Value::String(text) => {
            let name =
                path.strip_suffix("].value").and_then(|rest| rest.rsplit('[').next()).or(path.strip_prefix("data."));
            let is_free_text = name.is_some() || mentions(path, &["args[", "command["]);
            let text = format!("{} {text}", name.unwrap_or_default()).to_lowercase();
            let has_password =
                text.split("://").skip(1).any(|rest| rest.split_once('@').is_some_and(|(user, _)| user.contains(':')));
            has_password || is_free_text && mentions(&text, &CONFIDENTIAL_WORDS)
        }
        Value::Array(items) => items
            .iter()
            .any(|item| is_confidential(&format!("{path}[{}]", item["name"].as_str().unwrap_or_default()), item)),
        Value::Object(fields) => {
            fields.iter().any(|(key, value)| is_confidential(format!("{path}.{key}").trim_start_matches('.'), value))
        }
        _ => false,
    }
}

/// As in `spec.replicas: 2 → 3`. Of a file, only the first line that differs is shown.
pub(crate) fn describe(edit: &Edit<'_>, field: &Field) -> String {
    let (before, after) = match (&field.before, &field.after) {
        (Value::String(old), Value::String(new)) if old.contains('\n') && new.contains('\n') => {
            let missing = |text: &str, other: &str| {
                let count = |text: &str, line: &str| text.lines().filter(|it| *it == line).count();
                Value::from(text.lines().find(|line| count(text, line) > count(other, line)).map(str::trim))
            };
            (missing(old, new), missing(new, old))
        }
        (before, after) => (before.clone(), after.clone()),
    };
    let follows_option =
        field.path.ends_with(']') && edit.after.is_some_and(|it| it.containers().any(has_password_option));
    if edit.change.object.kind == "Secret"
        || follows_option
        || [&before, &after].iter().any(|it| is_confidential(&field.path, it))
    {
        let verb = if field.after.is_null() { "removed" } else { "changed" };
        return format!("{}: {verb}", field.path);
    }
    let show = |value: &Value| {
        let text = match value {
            Value::Null => "(none)".to_owned(),
            Value::String(text) => text.escape_debug().to_string().replace("\\\"", "\"").replace("\\'", "'"),
            other => other.to_string(),
        };
        text.char_indices().nth(MAX_VALUE_CHARS).map_or(text.clone(), |(end, _)| format!("{}…", &text[..end]))
    };
    format!("{}: {} → {}", field.path, show(&before), show(&after))
}

/// As in `--password VALUE`, where the value is an item of its own.
pub(crate) fn has_password_option(container: &Value) -> bool {
    let words = Vec::from_iter(["command", "args"].iter().filter_map(|key| container[key].as_array()).flatten());
    words.windows(2).any(|pair| match (pair[0].as_str(), pair[1].as_str()) {
        (Some(option), Some(value)) => {
            mentions(&option.to_lowercase(), &CONFIDENTIAL_WORDS) && !value.starts_with("$(")
        }
        _ => false,
    })
}

pub(crate) fn subject(kind: &str, namespace: &str, name: &str) -> Subject {
    Subject { kind: kind.to_owned(), namespace: namespace.to_owned(), name: name.to_owned() }
}

/// The objects whose changes may explain a fault: the subject, those in the evidence, and what configures them.
#[must_use]
pub fn related_objects(facts: &Facts, diagnosis: &Diagnosis) -> Vec<Subject> {
    let Some(own) = facts.subject().filter(|_| !matches!(diagnosis.component, Component::None | Component::Store))
    else {
        return Vec::new();
    };
    distinct(
        [facts.about.clone()]
            .into_iter()
            .chain(implicated(facts, &diagnosis.evidence))
            .chain(configuration_of(facts, own)),
    )
}

/// The objects in the evidence, and what configures them. The evidence of symptoms, which follows, does not count.
pub(crate) fn implicated(facts: &Facts, evidence: &[Evidence]) -> Vec<Subject> {
    let of_cause = evidence.iter().enumerate().filter(|(at, it)| *at == 0 || !it.reference.contains(" log of "));
    let cited = of_cause.filter_map(|(_, evidence)| {
        let mut words = evidence.reference.split(' ');
        let (kind, name) =
            (words.next().filter(|it| it.starts_with(char::is_uppercase) && *it != "GET")?, words.next()?);
        let (namespace, name) = name.split_once('/').unwrap_or(("", name));
        Some(subject(kind, namespace, name))
    });
    let with_configuration = |cited: Subject| match facts.find(&cited.kind, &cited.namespace, &cited.name) {
        Some(object) => configuration_of(facts, object),
        None => vec![cited],
    };
    distinct(cited.flat_map(with_configuration).filter(|it| it.kind != "Lease"))
}

/// The object as a user writes it, with its owners and the objects that it names.
pub(crate) fn configuration_of(facts: &Facts, object: &Object) -> Vec<Subject> {
    let owners = graph::owners(facts, object);
    let is_written = |it: &&Object| meta::controller(&it.0).is_none() || !matches!(it.kind(), "Pod" | "ReplicaSet");
    let mut subjects = Vec::from_iter([object].into_iter().chain(owners).filter(is_written).map(Object::subject));
    subjects.extend(deployment_of(object));
    let local = |kind: &str, name: &str| subject(kind, object.namespace(), name);
    let named = if object.is_workload() { references::of_pod(object) } else { references::of(object) };
    subjects.extend(named.iter().map(|it| subject(&it.kind, &it.namespace, &it.name)));
    subjects.extend(object.pod_spec()["serviceAccountName"].as_str().map(|name| local("ServiceAccount", name)));
    subjects.extend(claim::claim_names(object).map(|name| local("PersistentVolumeClaim", &name)));
    subjects
}

/// A Deployment names its ReplicaSets after itself and the template's hash, so it is known even if they cannot be read.
fn deployment_of(pod: &Object) -> Option<Subject> {
    let owner = meta::controller(&pod.0).filter(|owner| owner.kind == "ReplicaSet")?;
    let name = owner.name.strip_suffix(&format!("-{}", pod.label("pod-template-hash")))?;
    Some(subject("Deployment", pod.namespace(), name))
}

fn distinct(subjects: impl Iterator<Item = Subject>) -> Vec<Subject> {
    let mut seen = std::collections::BTreeSet::new();
    subjects.filter(|subject| seen.insert(subject.clone())).take(MAX_IMPLICATED).collect()
}

/// Whether a change to these fields of an object could cause the fault. A creation or deletion has no fields.
#[must_use]
pub fn may_explain(facts: &Facts, diagnosis: &Diagnosis, change: &Change, fields: &[&str]) -> bool {
    let Subject { kind, namespace, name } = &change.object;
    let object = facts.find(kind, namespace, name);
    let is_operators =
        change.user.starts_with("system:serviceaccount:") && object.is_some_and(|o| meta::controller(&o.0).is_some());
    let is_configuration = matches!(kind.as_str(), "ConfigMap" | "Secret");
    // Creating what a Pod needs breaks nothing.
    if is_operators || is_configuration && change.summary == "created" && change.object != facts.about {
        return false;
    }
    let relevant: &[&str] = match (diagnosis.component, diagnosis.reason.as_str()) {
        (_, "NodeNotFound") => &["nodeName"],
        (
            _,
            "ConflictingWriters"
            | "ControllersNotRunning"
            | "SchedulerNotRunning"
            | "StaleConfiguration"
            | "WebhookFailedOpen",
        ) => {
            return false;
        }
        // No change to a workload stops a node or a part of the control plane.
        (Component::Node | Component::Proxy | Component::Dns | Component::Store | Component::Recorder, _) => {
            return kind == "Node" && !fields.is_empty();
        }
        // Nothing is known about the fields of a custom resource, and its operator may read any configuration.
        _ if object.is_some_and(Object::is_custom) => &["spec"],
        (Component::Image, _) => &["image", "imagePullPolicy", "imagePullSecrets", "serviceAccountName", "data"],
        (_, "OOMKilled") => &["resources", "image", "env", "envFrom", "args", "command", "data"],
        (Component::Scheduler, _) => SCHEDULING_FIELDS,
        (_, "Finalizer") => &["metadata"],
        (_, "NotListening") if kind == "Service" && change.summary == "deleted" => return false,
        // Neither a Pod's size nor its owner's labels choose its ports.
        (_, "NotListening") => {
            let is_owners_metadata = |field: &str| kind != "Pod" && field.starts_with("metadata.");
            return fields.is_empty() || fields.iter().any(|it| !it.contains("].resources") && !is_owners_metadata(it));
        }
        _ => return fields.is_empty() || fields.iter().any(|field| !field.starts_with("metadata.annotations")),
    };
    fields.is_empty() || fields.iter().any(|field| field.split(['.', '[']).any(|name| relevant.contains(&name)))
}

/// Warns that the change which caused a fault may be one that the recorder has missed or cannot attribute.
#[must_use]
pub fn note_incomplete_history(diagnosis: Diagnosis) -> Diagnosis {
    let text = "the recorded history is incomplete for this period, so another change may be the cause";
    diagnosis.evidence(Source::Audit, "GET /apis/history.trireme.dev/v1".to_owned(), text)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_faulty_pod_relates_to_its_deployment() {
        let owner =
            json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web-5f", "uid": "r", "controller": true});
        let metadata = json!({"name": "p", "namespace": "shop", "labels": {"pod-template-hash": "5f"}, "ownerReferences": [owner]});
        let mut facts = Facts::new(Timestamp::UNIX_EPOCH, subject("Pod", "shop", "p"));
        facts.add("Pod", [Object(json!({"metadata": metadata}))]);
        let related = related_objects(&facts, &Diagnosis::new(Component::Image, "ErrImagePull", ""));
        assert_eq!(related, [subject("Pod", "shop", "p"), subject("Deployment", "shop", "web")]);
        assert_eq!(related_objects(&facts, &Diagnosis::new(Component::None, "Healthy", "")), []);
    }

    #[test]
    fn neither_resources_nor_labels_explain_a_wrong_port() {
        let facts = Facts::new(Timestamp::UNIX_EPOCH, subject("Service", "shop", "web"));
        let fault = Diagnosis::new(Component::Client, "NotListening", "");
        let object = subject("Deployment", "shop", "web");
        let change = Change { object, revision: 1, time: facts.now, user: "ann".into(), summary: String::new() };
        let explains = |field| may_explain(&facts, &fault, &change, &[field]);
        assert!(!explains("spec.template.spec.containers[c].resources.requests.cpu"));
        assert!(!explains("metadata.labels.team"));
        assert!(explains("spec.template.spec.containers[c].env[PORT].value"));
        let deletion = Change { object: subject("Service", "shop", "other"), summary: "deleted".into(), ..change };
        assert!(!may_explain(&facts, &fault, &deletion, &[]));
    }

    #[test]
    fn credentials_are_told_from_references_to_them() {
        for (path, value, expected) in [
            ("spec.containers[c].env[DB_PASSWORD].value", json!("hunter2"), true),
            ("spec.containers[c].env", json!([{"name": "API_TOKEN", "value": "x"}]), true),
            ("data.url", json!("postgres://ann:hunter2@db/orders"), true),
            ("data.redis.conf", json!("port 1\nrequirepass hunter2\n"), true),
            ("spec.containers[c].args[0]", json!("--password=hunter2"), true),
            ("spec.containers[c].env[DB_PASSWORD].valueFrom.secretKeyRef.key", json!("password"), false),
            ("spec.volumes[v].secret.secretName", json!("tls-secret"), false),
        ] {
            assert_eq!(is_confidential(path, &value), expected, "{path}");
        }
    }
}
