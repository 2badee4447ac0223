//! The recorded changes of objects.

use jiff::{SignedDuration, Timestamp};
use serde::Deserialize;
use serde_json::Value;

use crate::model::difference::overlap;
use crate::model::{Facts, Need, Object, Subject};

/// An earlier change is too unlikely to be the cause of a fault.
pub(crate) const LOOKBACK: SignedDuration = SignedDuration::from_hours(1);
/// Prefixes of control plane users, whose writes only react to other changes.
const CONTROL_PLANE_USERS: [&str; 6] = [
    "system:apiserver",
    "system:cloud-controller-manager",
    "system:kube-",
    "system:node:",
    "system:serviceaccount:kube-system:",
    "trireme:",
];

/// The latest changes of one object, other than of its status.
pub(crate) struct History<'a> {
    facts: &'a Facts,
    pub(crate) object: Subject,
    /// Oldest first.
    pub(crate) changes: Vec<Write>,
    /// Whether no write can have followed the last one with a known user.
    pub(crate) is_complete: bool,
}

/// One write to an object.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Write {
    pub(crate) action: Action,
    pub(crate) revision: i64,
    pub(crate) time: Timestamp,
    pub(crate) user: String,
    #[serde(default)]
    pub(crate) trace_id: String,
    #[serde(default)]
    pub(crate) fields: Vec<WrittenField>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub(crate) enum Action {
    Created,
    Updated,
    Deleted,
    /// The object was found in this state after a gap in the recording.
    Observed,
}

#[derive(Debug, Clone, Deserialize)]
pub(crate) struct WrittenField {
    pub(crate) path: String,
    pub(crate) before: Option<String>,
    pub(crate) after: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Response {
    changes: Vec<Write>,
    #[serde(default)]
    gaps: Vec<Gap>,
    recorded_until: Option<Timestamp>,
}

#[derive(Deserialize)]
struct Gap {
    to: Timestamp,
}

/// An entry of [`Need::Changed`].
#[derive(Deserialize)]
struct Changed {
    kind: String,
    namespace: String,
    name: String,
    /// The time of its last change.
    time: Timestamp,
}

pub(crate) fn is_control_plane(user: &str) -> bool {
    CONTROL_PLANE_USERS.iter().any(|prefix| user.starts_with(prefix))
}

/// The objects that users have changed or deleted since then, the latest first.
pub(crate) fn changed(facts: &Facts, since: Timestamp) -> Vec<Subject> {
    let changed = facts.typed_evidence::<Vec<Changed>>(changed_need(facts, since)).unwrap_or_default();
    changed.iter().filter(|it| it.time >= since).map(|it| Subject::new(&it.kind, &it.namespace, &it.name)).collect()
}

/// The latest writes to an object, also to its status, oldest first.
pub(crate) fn with_status(facts: &Facts, object: &Object) -> Vec<Write> {
    let Subject { kind, namespace, name } = object.subject();
    let response = has_recorder(facts).then(|| facts.typed_evidence(Need::StatusHistory { kind, namespace, name }));
    response.flatten().map_or_else(Vec::new, |Response { changes, .. }| changes)
}

/// One request shows whether the recorder responds at all.
pub(crate) fn has_recorder(facts: &Facts) -> bool {
    facts.evidence(changed_need(facts, facts.now)).is_some()
}

/// Whether users have lately changed an object at least this often.
pub(crate) fn was_changed(facts: &Facts, kind: &str, namespace: &str, name: &str, times: u64) -> bool {
    let entries = facts.evidence(changed_need(facts, facts.now)).map_or(&[][..], |list| list.list(""));
    let is_it = |it: &&Value| it["name"] == name && it["kind"] == kind && it["namespace"] == namespace;
    entries.iter().find(is_it).is_some_and(|entry| entry["count"].as_u64() >= Some(times))
}

/// It covers at least the last two hours, so that most rules share one request.
fn changed_need(facts: &Facts, since: Timestamp) -> Need {
    let usual = facts.now.checked_sub(LOOKBACK * 2).unwrap_or(since);
    Need::Changed { namespace: facts.about.namespace.clone(), since: since.min(usual) }
}

impl Write {
    pub(crate) fn is_by_user(&self) -> bool {
        self.action != Action::Observed && !self.user.is_empty() && !is_control_plane(&self.user)
    }

    pub(crate) fn field(&self, path: &str) -> Option<&WrittenField> {
        self.fields.iter().find(|field| field.path == path)
    }

    /// Whether it changed this field, a part of it, or a field that contains it.
    pub(crate) fn changes(&self, path: &str) -> bool {
        self.fields.iter().any(|field| overlap(&field.path, path))
    }
}

impl<'a> History<'a> {
    pub(crate) fn of(facts: &'a Facts, object: Subject) -> Option<Self> {
        has_recorder(facts).then_some(())?;
        let Subject { kind, namespace, name } = object.clone();
        let Response { changes, gaps, recorded_until } =
            facts.typed_evidence(Need::History { kind, namespace, name })?;
        let last = changes.iter().rfind(|change| change.action != Action::Observed).map(|change| change.time);
        let has_gap = gaps.iter().any(|gap| last.is_some_and(|last| gap.to > last));
        Some(Self { facts, object, changes, is_complete: recorded_until.is_none() && !has_gap })
    }

    /// The object as a write left it.
    pub(crate) fn after(&self, write: &Write) -> Option<&'a Object> {
        self.version(write.time).filter(|_| write.action != Action::Deleted)
    }

    /// The object as a write found it.
    pub(crate) fn before(&self, write: &Write) -> Option<&'a Object> {
        (write.action != Action::Created).then(|| self.version(write.time - SignedDuration::from_micros(1)))?
    }

    /// The object before the last change by a user.
    pub(crate) fn previous_version(&self) -> Option<&'a Object> {
        self.before(self.changes.iter().rfind(|change| change.is_by_user())?)
    }

    fn version(&self, at: Timestamp) -> Option<&'a Object> {
        let Subject { kind, namespace, name } = self.object.clone();
        self.facts.evidence(Need::Version { kind, namespace, name, at }).filter(|object| !object.0.is_null())
    }
}
