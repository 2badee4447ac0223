//! How an object differs from an earlier version, and the kinds of fault that a difference can cause.

use jiff::Timestamp;
use serde_json::Value;
use trireme_machinery::meta;

use crate::model::difference::{self, Field};
use crate::model::history::{Action, History, Write};
use crate::model::text::mentions;
use crate::model::{Component, Facts, Lookup, Object, Reason, Subject, graph, references};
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

/// The differences between an earlier version of an object and the current one.
#[derive(Clone)]
pub(crate) struct Edit<'a> {
    pub(crate) object: Subject,
    /// The writes of users that made them, oldest first. There is at least one.
    pub(crate) writes: Vec<Write>,
    /// `None` if the object was created.
    pub(crate) before: Option<&'a Object>,
    /// `None` if the object was deleted.
    pub(crate) after: Option<&'a Object>,
    /// There are none for a creation or a deletion.
    pub(crate) fields: Vec<Field>,
    /// Whether nothing failed when it was made, so that only the evidence can connect it to a fault.
    pub(crate) is_latent: bool,
    pub(crate) is_history_complete: bool,
}

impl<'a> Edit<'a> {
    /// The writes of users. An operator's write only follows a change of its resource.
    pub(crate) fn writes<'h>(facts: &Facts, history: &'h History<'_>) -> Vec<&'h Write> {
        let is_managed = facts.get(&history.object).is_some_and(|object| meta::controller(&object.0).is_some());
        let is_noise = |path: &str| path.starts_with("metadata.annotations");
        let is_edit = |write: &&Write| {
            write.is_by_user()
                && !(is_managed && write.user.starts_with("system:serviceaccount:"))
                && (write.action != Action::Updated || write.fields.iter().any(|it| !is_noise(&it.path)))
        };
        history.changes.iter().filter(is_edit).collect()
    }

    /// What is left of this write and the later ones. `None` if nothing is, and until the versions have been read.
    pub(crate) fn since(facts: &'a Facts, history: &History<'a>, first: &Write) -> Option<Self> {
        let mut writes = Self::writes(facts, history);
        writes.retain(|write| write.revision >= first.revision);
        let last = history.changes.last()?;
        let before = history.before(first);
        let after = match facts.look_up(&history.object.kind, &history.object.namespace, &history.object.name) {
            Lookup::Found(current) if current.kind() != "Secret" && last.action != Action::Deleted => Some(current),
            _ => history.after(last),
        };
        let mut fields = before.zip(after).map(|(before, after)| compare(before, after, &writes)).unwrap_or_default();
        let is_recreated = writes.iter().any(|write| write.action == Action::Created);
        let is_by_user = |field: &Field| {
            let mut later = history.changes.iter().filter(|write| write.revision >= first.revision);
            later
                .rfind(|write| write.changes(&field.path))
                .is_none_or(|write| writes.iter().any(|it| it.revision == write.revision))
        };
        // A restart changes nothing but the time at which other changes take effect.
        fields.retain(|field| !(is_restart(field) || is_recreated && is_assigned(field)) && is_by_user(field));
        let is_left = match (before, after) {
            (Some(_), None) => writes.last()?.action == Action::Deleted,
            (None, Some(_)) => first.action == Action::Created,
            _ => !fields.is_empty(),
        };
        let writes = writes.into_iter().cloned().collect();
        let object = history.object.clone();
        is_left.then_some(Self {
            object,
            writes,
            before,
            after,
            fields,
            is_latent: false,
            is_history_complete: history.is_complete,
        })
    }

    /// The write that gave a field its value. Without a field, it is the creation or the deletion.
    pub(crate) fn write_of(&self, field: Option<&Field>) -> &Write {
        let is_it = |write: &&Write| write.action != Action::Updated || field.is_some_and(|it| write.changes(&it.path));
        self.writes.iter().rfind(is_it).unwrap_or(&self.writes[0])
    }
}

fn compare(before: &Object, after: &Object, writes: &[&Write]) -> Vec<Field> {
    let [mut before, mut after] = [before, after].map(|it| difference::specified(&it.0));
    // The marks in a Secret's version describe only the write that made it.
    for (version, writes) in [(&mut before, &[][..]), (&mut after, writes)] {
        for (key, value) in version.get_mut("data").and_then(Value::as_object_mut).into_iter().flatten() {
            if *value == REDACTED || *value == REDACTED_CHANGED {
                let is_changed = writes.iter().any(|write| write.changes(&format!("data.{key}")));
                *value = if is_changed || *value == REDACTED_CHANGED && !writes.is_empty() {
                    REDACTED_CHANGED
                } else {
                    REDACTED
                }
                .into();
            }
        }
    }
    difference::compare(&before, &after)
}

/// The latest of an object's matching entries of managed fields, other than of its status, with its time.
pub(crate) fn last_manager(object: &Object, is_match: impl Fn(&Value) -> bool) -> Option<(&Value, Timestamp)> {
    let entries =
        object.list("/metadata/managedFields").iter().filter(|it| it["subresource"] != "status" && is_match(it));
    entries.filter_map(|entry| Some((entry, entry_time(entry)?))).max_by_key(|(_, at)| *at)
}

pub(crate) fn entry_time(entry: &Value) -> Option<Timestamp> {
    entry["time"].as_str()?.parse().ok()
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

pub(crate) fn is_restart(field: &Field) -> bool {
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
    if edit.object.kind == "Secret"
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

/// These objects, and what configures them.
pub(crate) fn implicated<'s>(facts: &Facts, cited: impl IntoIterator<Item = &'s Subject>) -> Vec<Subject> {
    let with_configuration =
        |cited: &Subject| facts.get(cited).map_or_else(|| vec![cited.clone()], |it| configuration_of(facts, it));
    distinct(cited.into_iter().flat_map(with_configuration).filter(|it| it.kind != "Lease"))
}

/// The object as a user writes it, with its owners and the objects that it names.
pub(crate) fn configuration_of(facts: &Facts, object: &Object) -> Vec<Subject> {
    let owners = graph::owners(facts, object);
    let is_written = |it: &&Object| meta::controller(&it.0).is_none() || !matches!(it.kind(), "Pod" | "ReplicaSet");
    let mut subjects = Vec::from_iter([object].into_iter().chain(owners).filter(is_written).map(Object::subject));
    subjects.extend(deployment_of(object));
    let local = |kind: &str, name: &str| Subject::new(kind, object.namespace(), name);
    let named = if object.is_workload() { references::of_pod(object) } else { references::of(object) };
    subjects.extend(named.iter().map(references::Reference::subject));
    subjects.extend(object.pod_spec()["serviceAccountName"].as_str().map(|name| local("ServiceAccount", name)));
    subjects.extend(claim::claim_names(object).map(|name| local("PersistentVolumeClaim", &name)));
    subjects
}

/// A Deployment names its ReplicaSets after itself and the template's hash, so it is known even if they cannot be read.
fn deployment_of(pod: &Object) -> Option<Subject> {
    let owner = meta::controller(&pod.0).filter(|owner| owner.kind == "ReplicaSet")?;
    let name = owner.name.strip_suffix(&format!("-{}", pod.label("pod-template-hash")))?;
    Some(Subject::new("Deployment", pod.namespace(), name))
}

pub(crate) fn distinct(subjects: impl Iterator<Item = Subject>) -> Vec<Subject> {
    let mut seen = std::collections::BTreeSet::new();
    subjects.filter(|subject| seen.insert(subject.clone())).take(MAX_IMPLICATED).collect()
}

/// Whether a change to this field of an object could cause such a fault. A creation or deletion has no field.
pub(crate) fn can_cause(
    facts: &Facts,
    (component, reason): (Component, &Reason),
    object: &Subject,
    field: Option<&str>,
) -> bool {
    use Reason::{
        ConflictingWriters, ControllersNotRunning, SchedulerNotRunning, StaleConfiguration, WebhookFailedOpen,
    };
    let kind = object.kind.as_str();
    let relevant: &[&str] = match (component, reason) {
        (_, Reason::NodeNotFound) => &["nodeName"],
        (
            _,
            ConflictingWriters | ControllersNotRunning | SchedulerNotRunning | StaleConfiguration | WebhookFailedOpen,
        ) => return false,
        // The one is deliberate, and no change ends the other.
        (_, Reason::UpdateOnDelete) | (Component::Kubelet, Reason::Terminating) => return false,
        // No change to a workload stops a node or a part of the control plane.
        (Component::Node | Component::Proxy | Component::Dns | Component::Store | Component::Recorder, _) => {
            return kind == "Node" && field.is_some();
        }
        // Nothing is known about the fields of a custom resource, and its operator may read any configuration.
        _ if facts.get(object).is_some_and(Object::is_custom) => &["spec"],
        // A built-in controller observes every valid change, unless it lacks a permission.
        (_, Reason::NotObserved) if !facts.get(&facts.about).is_some_and(Object::is_custom) => {
            return matches!(kind, "ClusterRole" | "ClusterRoleBinding");
        }
        (Component::Image, _) => &["image", "imagePullPolicy", "imagePullSecrets", "serviceAccountName", "data"],
        (_, Reason::OOMKilled) => &["resources", "image", "env", "envFrom", "args", "command", "data"],
        (Component::Scheduler, _) => SCHEDULING_FIELDS,
        (_, Reason::Finalizer) => &["metadata"],
        // Neither a Pod's size, its owner's labels nor another Service choose its ports.
        (_, Reason::NotListening) => {
            let is_owners_metadata = |field: &str| kind != "Pod" && field.starts_with("metadata.");
            return field.map_or(kind != "Service", |it| !it.contains("].resources") && !is_owners_metadata(it));
        }
        _ => return field.is_none_or(|field| !field.starts_with("metadata.annotations")),
    };
    field.is_none_or(|field| field.split(['.', '[']).any(|name| relevant.contains(&name)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn no_change_is_blamed_for_a_deliberate_state_or_a_stalled_component() {
        let set = Subject::new("StatefulSet", "default", "db");
        let facts = Facts::new(jiff::Timestamp::UNIX_EPOCH, set.clone());
        let is_blamed = |fault| can_cause(&facts, fault, &set, Some("spec.template.spec.containers[c].image"));
        assert!(is_blamed((Component::Workload, &Reason::CrashLoopBackOff)));
        assert!(!is_blamed((Component::Client, &Reason::UpdateOnDelete)));
        assert!(!is_blamed((Component::Kubelet, &Reason::Terminating)));
        assert!(!is_blamed((Component::Controllers, &Reason::NotObserved)));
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
