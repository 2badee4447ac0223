//! Finds the change that most likely caused a fault, and describes changes.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use jiff::Timestamp;
use serde::Serialize;
use serde_json::Value;
use trireme_machinery::time;

use super::baseline::Baseline;
use super::changes::{self, Edit};
use super::examination::Examination;
use super::ranking::Ranking;
use super::scope::Scope;
use super::{credentials, ranking, revisions};
use crate::model::difference::Field;
use crate::model::history::{self, Action, History, LOOKBACK, Write};
use crate::model::{Facts, Finding, Object, Place, Subject};

pub(crate) const INCOMPLETE_HISTORY: &str =
    "the recorded history is incomplete for this period, so another change may be the cause";
/// How many objects have their history read.
const MAX_OBJECTS: usize = 30;
/// How many recent changes are compared with their predecessors.
const MAX_RECENT: usize = 12;
const MAX_NAMED_FIELDS: usize = 3;
const MAX_VALUE_CHARS: usize = 120;

/// The change that most likely caused a fault.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct SuspectedChange {
    /// The changed object.
    #[serde(flatten)]
    pub object: Subject,
    /// The revision that the change wrote.
    pub revision: i64,
    /// When it was made.
    pub time: Timestamp,
    /// The user who made it.
    pub user: String,
    /// The changed fields that still have their new value, the most likely first. A creation or deletion has none.
    pub fields: Vec<String>,
    /// What changed, as in `spec.replicas: 2 → 3`.
    pub summary: String,
}

pub(super) struct Suspect<'a> {
    /// It has the fields of the blamed write, and the other differences of its object that could be the cause.
    pub(super) edit: Edit<'a>,
    pub(super) change: SuspectedChange,
    /// Another change that is about as likely.
    pub(super) rival: Option<SuspectedChange>,
    /// Whether more than the order of events connects it to the fault.
    pub(super) has_evidence: bool,
}

impl Suspect<'_> {
    /// Makes the change the first piece of evidence.
    pub(super) fn cite(&self, facts: &Facts, mut fault: Finding) -> Finding {
        let earlier_citations = fault.citations.len();
        fault = self.change.cite(fault, "the change that probably caused it");
        if let Some(rival) = &self.rival {
            fault = rival.cite(fault, "it may also be this change");
        }
        fault.citations.rotate_left(earlier_citations);

        if !self.edit.is_history_complete {
            fault = fault.cite(None, Place::Request("GET /apis/history.trireme.dev/v1".to_owned()), INCOMPLETE_HISTORY);
        }
        if history::has_recorder(facts) {
            fault = fault.next(format!("trireme history {}", self.change.object.arguments()));
        }
        fault
    }
}

pub(super) fn most_likely<'a>(
    facts: &'a Facts,
    subject: &'a Object,
    neighborhood: &[&Examination<'a>],
    fault: &Finding,
) -> Option<Suspect<'a>> {
    let scope = Scope::new(facts, subject, neighborhood, Some(fault));

    // The other members cannot tell when a fault began that has nothing to do with them.
    let mut witnesses = neighborhood.to_vec();
    if ranking::is_local(fault) {
        witnesses.retain(|member| scope.origin.contains(&member.workload.subject()));
    }
    let baseline = Baseline::new(facts, neighborhood, witnesses);

    let edits = differences(facts, &scope, &baseline);
    let ranking = Ranking::new(facts, fault, neighborhood, &scope, baseline.span, &edits);
    let best = ranking.best()?;

    // The undo covers the whole write, and the object's other differences that could be the cause.
    let mut edit = best.edit.clone();
    edit.fields
        .retain(|field| best.edit.write_of(Some(field)).revision == best.revision() || ranking.may_be_cause(field));

    Some(Suspect {
        change: SuspectedChange::new(best.edit, &ranking.fields_written_with(best)),
        edit,
        rival: ranking.rival_of(best).map(|rival| SuspectedChange::new(rival.edit, rival.field.as_slice())),
        has_evidence: best.has_evidence,
    })
}

/// How the objects in the scope differ from the last good state.
fn differences<'a>(facts: &'a Facts, scope: &Scope<'a>, baseline: &Baseline<'a, '_>) -> Vec<Edit<'a>> {
    if !history::has_recorder(facts) {
        let workloads = scope.cited.iter().filter_map(|cited| facts.get(cited)).filter(|object| object.is_workload());
        return workloads.filter_map(|workload| revisions::difference(facts, workload)).collect();
    }

    let since = match baseline.span {
        Some(span) => span.start.min(span.onset - LOOKBACK),
        None => facts.now - LOOKBACK,
    };
    histories(facts, scope, since).iter().filter_map(|history| baseline.difference(history)).collect()
}

/// The deletion of the object that was asked about.
pub(super) fn deletion(facts: &Facts) -> Option<SuspectedChange> {
    let mut history = History::of(facts, facts.about.clone())?;
    let Write { revision, time, user, .. } = history.changes.pop_if(|last| last.action == Action::Deleted)?;

    let summary = "deleted".to_owned();
    Some(SuspectedChange { object: facts.about.clone(), revision, time, user, fields: Vec::new(), summary })
}

/// The changes in a neighborhood without a fault that are still in effect, the latest first.
pub(super) fn recent<'a>(
    facts: &'a Facts,
    subject: &'a Object,
    neighborhood: &[&Examination<'a>],
) -> Vec<SuspectedChange> {
    let scope = Scope::new(facts, subject, neighborhood, None);
    let since = facts.now - LOOKBACK;
    let histories = histories(facts, &scope, since);

    let mut writes = Vec::new();
    for history in &histories {
        for write in changes::writes_of_users(facts, history) {
            if write.time >= since && write.action != Action::Created {
                writes.push((history, write));
            }
        }
    }
    writes.sort_by_key(|(_, write)| Reverse(write.time));
    writes.truncate(MAX_RECENT);

    let mut recent = Vec::new();
    for (history, write) in writes {
        let Some(edit) = Edit::since(facts, history, write) else { continue };
        let fields: Vec<&Field> =
            edit.fields.iter().filter(|field| edit.write_of(Some(field)).revision == write.revision).collect();

        let is_in_effect = !fields.is_empty() || write.action == Action::Deleted;
        if is_in_effect && scope.closeness(&edit).is_some() {
            recent.push(SuspectedChange::new(&edit, &fields));
        }
    }
    recent
}

/// The histories of the objects in the evidence, and of the others that were changed since then and may concern the
/// scope. The closest come first, because their number is limited.
fn histories<'a>(facts: &'a Facts, scope: &Scope<'a>, since: Timestamp) -> Vec<History<'a>> {
    let changed = history::changed(facts, since);
    let mut objects = scope.cited.clone();
    objects.extend(changed.iter().filter(|object| scope.contains(object)).cloned());
    objects.extend(changed.into_iter().filter(|object| scope.may_contain(object)));

    let mut seen = BTreeSet::new();
    objects.retain(|object| seen.insert(object.clone()));
    objects.into_iter().take(MAX_OBJECTS).filter_map(|object| History::of(facts, object)).collect()
}

impl SuspectedChange {
    /// The write that changed these fields. Without any, it is the creation or the deletion.
    fn new(edit: &Edit<'_>, fields: &[&Field]) -> Self {
        let write = edit.write_of(fields.first().copied());
        Self {
            object: edit.object.clone(),
            revision: write.revision,
            time: write.time,
            user: write.user.clone(),
            fields: fields.iter().map(|field| field.path.clone()).collect(),
            summary: summarize(edit, fields),
        }
    }

    fn cite(&self, fault: Finding, role: &str) -> Finding {
        let text = format!("{role}, by {} at {}: {}", self.user, time::format(self.time), self.summary);
        fault.cite(Some(self.object.clone()), Place::Revision(self.revision), text)
    }
}

fn summarize(edit: &Edit<'_>, fields: &[&Field]) -> String {
    if edit.before.is_none() {
        return "created".to_owned();
    }
    if edit.after.is_none() {
        return "deleted".to_owned();
    }

    let mut parts: Vec<String> = fields.iter().take(MAX_NAMED_FIELDS).map(|field| describe(edit, field)).collect();
    if fields.len() > MAX_NAMED_FIELDS {
        parts.push(format!("and {} more", fields.len() - MAX_NAMED_FIELDS));
    }
    parts.join(", ")
}

/// As in `spec.replicas: 2 → 3`.
fn describe(edit: &Edit<'_>, field: &Field) -> String {
    let path = &field.path;
    let before = excerpt(&field.before, &field.after);
    let after = excerpt(&field.after, &field.before);

    // An item of a command line may be the value of the option before it.
    let may_follow_option = path.ends_with(']') && edit.after.is_some_and(credentials::has_password_option);
    if edit.object.kind == "Secret"
        || may_follow_option
        || credentials::is_confidential(path, &before)
        || credentials::is_confidential(path, &after)
    {
        let verb = if field.after.is_null() { "removed" } else { "changed" };
        return format!("{path}: {verb}");
    }
    format!("{path}: {} → {}", show(&before), show(&after))
}

/// Of two versions of a file, the first line that the other lacks. Any other value stays whole.
fn excerpt(value: &Value, other: &Value) -> Value {
    let (Value::String(text), Value::String(other)) = (value, other) else { return value.clone() };
    if !text.contains('\n') || !other.contains('\n') {
        return value.clone();
    }
    let line = text.lines().find(|line| occurrences(line, text) > occurrences(line, other));
    Value::from(line.map(str::trim))
}

fn occurrences(line: &str, text: &str) -> usize {
    text.lines().filter(|other| *other == line).count()
}

/// A value on one short line, without control characters.
fn show(value: &Value) -> String {
    let text = match value {
        Value::Null => "(none)".to_owned(),
        Value::String(text) => text.escape_debug().to_string().replace("\\\"", "\"").replace("\\'", "'"),
        other => other.to_string(),
    };
    match text.char_indices().nth(MAX_VALUE_CHARS) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}
