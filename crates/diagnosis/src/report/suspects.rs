//! Ranks the differences between a failing neighborhood and its last good state.

use std::{cmp::Reverse, collections::BTreeSet};

use jiff::{SignedDuration, Timestamp};
use serde::Serialize;
use trireme_machinery::time;

use crate::model::difference::Field;
use crate::model::history::{self, Action, History, LOOKBACK};
use crate::model::{Component, Facts, Finding, Object, Place, Reason, Subject};
use crate::report::baseline::Baseline;
use crate::report::changes::{self, Edit};
use crate::report::clues::{self, Clues};
use crate::report::examination::Examination;
use crate::report::revisions;
use crate::report::scope::{Closeness, Scope};
use crate::rules::pod;

pub(crate) const INCOMPLETE_HISTORY: &str =
    "the recorded history is incomplete for this period, so another change may be the cause";
/// How many objects have their history read, and how many recent changes are compared with their predecessors.
const MAX_OBJECTS: usize = 30;
const MAX_RECENT: usize = 12;
/// Conditions and Events round their times down to seconds.
const SAME_TIME: SignedDuration = SignedDuration::from_secs(2);
/// The points for a change that took effect between the last good state and the fault.
const TIMELY: i32 = 3;
const MAX_NAMED_FIELDS: usize = 3;

/// The change that most likely caused a fault.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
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

pub(crate) struct Suspect<'a> {
    /// It has the fields of the blamed write, and the other differences of its object that could be the cause.
    pub(crate) edit: Edit<'a>,
    pub(crate) change: SuspectedChange,
    /// Another change that is about as likely.
    pub(crate) rival: Option<SuspectedChange>,
    /// Whether more than the order of events connects it to the fault.
    pub(crate) has_evidence: bool,
}

/// A changed field, or the creation or deletion of an object.
struct Candidate<'e, 'a> {
    edit: &'e Edit<'a>,
    field: Option<&'e Field>,
    points: i32,
    is_convincing: bool,
    has_evidence: bool,
}

impl Suspect<'_> {
    /// Makes the change the first piece of evidence.
    pub(crate) fn cite(&self, facts: &Facts, mut fault: Finding) -> Finding {
        let rival = self.rival.iter().map(|rival| ("it may also be this change", rival));
        let count = fault.citations.len();
        for (role, change) in [("the change that probably caused it", &self.change)].into_iter().chain(rival) {
            let SuspectedChange { object, revision, time, user, summary, .. } = change;
            let text = format!("{role}, by {user} at {}: {summary}", time::format(*time));
            fault = fault.cite(Some(object.clone()), Place::Revision(*revision), text);
        }
        fault.citations.rotate_left(count);
        if !self.edit.is_history_complete {
            fault = fault.cite(None, Place::Request("GET /apis/history.trireme.dev/v1".to_owned()), INCOMPLETE_HISTORY);
        }
        match history::has_recorder(facts) {
            true => fault.next(format!("trireme history {}", self.change.object.arguments())),
            false => fault,
        }
    }
}

pub(crate) fn most_likely<'a>(
    facts: &'a Facts,
    subject: &'a Object,
    neighborhood: &[&Examination<'a>],
    fault: &Finding,
) -> Option<Suspect<'a>> {
    let scope = Scope::new(facts, subject, neighborhood, Some(fault));
    let is_local = is_local(fault);
    let witnesses =
        neighborhood.iter().copied().filter(|it| !is_local || scope.origin.contains(&it.workload.subject()));
    let baseline = Baseline::new(facts, neighborhood, witnesses.collect());
    let edits = match history::has_recorder(facts) {
        true => {
            let since = baseline.span.map_or(facts.now - LOOKBACK, |span| span.start.min(span.onset - LOOKBACK));
            Vec::from_iter(histories(facts, &scope, since).iter().filter_map(|history| baseline.difference(history)))
        }
        false => {
            let workloads = scope.cited().filter_map(|it| facts.get(it)).filter(|it| it.is_workload());
            workloads.filter_map(|workload| revisions::difference(facts, workload)).collect()
        }
    };
    let clues = Clues::new(fault, neighborhood);
    let is_only_errors = fault.reason == Reason::ErrorInLog;
    let mut ranked = Vec::new();
    for edit in &edits {
        let Some(closeness) = scope.closeness(edit) else { continue };
        for field in edit.fields.iter().map(Some).chain(edit.fields.is_empty().then_some(None)) {
            if !changes::can_cause(facts, (fault.component, &fault.reason), &edit.object, field.map(|it| &*it.path))
                || field.is_some_and(|field| clues.is_unread(edit, field))
            {
                continue;
            }
            let clue = clues.weigh(edit, field);
            let time = edit.write_of(field).time;
            let is_timely = !edit.is_latent && baseline.span.is_none_or(|span| time <= span.onset + SAME_TIME);
            // A rule has found the fault in this very object, or in a Pod that it configures.
            let is_origin = closeness == Closeness::Origin && !is_only_errors;
            let is_near = closeness > Closeness::Connected;
            let is_convincing = match is_timely {
                true => is_origin || clue >= clues::NAMED || clue >= -1 && (is_near || !is_local),
                false => clue >= clues::NAMED && is_near,
            };
            // That a Pod logs errors says little about whether its own configuration is at fault.
            let nearness = if is_only_errors { i32::from(is_near) } else { closeness as i32 };
            // Most settings that are added do no harm.
            let is_added = clue == 0 && field.is_some_and(|field| field.before.is_null());
            let points = clue + nearness + TIMELY * i32::from(is_timely) - i32::from(is_added);
            ranked.push(Candidate {
                edit,
                field,
                points,
                is_convincing,
                has_evidence: is_origin || clue >= clues::NAMED,
            });
        }
    }
    ranked.sort_by_key(|it| Reverse((it.is_convincing, it.points, it.edit.write_of(it.field).time)));
    let best = ranked.first().filter(|best| best.is_convincing)?;
    let write = |candidate: &Candidate<'_, '_>| candidate.edit.write_of(candidate.field).revision;
    let fields = Vec::from_iter(ranked.iter().filter(|it| write(it) == write(best)).filter_map(|it| it.field));
    let lead = if is_only_errors { clues::NAMED } else { 1 };
    let is_rival =
        |it: &&Candidate<'_, '_>| it.is_convincing && write(it) != write(best) && best.points - it.points < lead;
    let rival = ranked.iter().find(is_rival).map(|it| describe(it.edit, it.field.as_slice()));
    let mut edit = best.edit.clone();
    let may_be_cause = |field: &Field| ranked.iter().any(|it| it.is_convincing && it.field == Some(field));
    edit.fields.retain(|field| best.edit.write_of(Some(field)).revision == write(best) || may_be_cause(field));
    Some(Suspect { change: describe(best.edit, &fields), edit, rival, has_evidence: best.has_evidence })
}

/// The deletion of the object that was asked about.
pub(crate) fn deletion(facts: &Facts) -> Option<SuspectedChange> {
    let last = History::of(facts, facts.about.clone())?.changes.pop().filter(|last| last.action == Action::Deleted)?;
    let history::Write { revision, time, user, .. } = last;
    let summary = "deleted".to_owned();
    Some(SuspectedChange { object: facts.about.clone(), revision, time, user, fields: Vec::new(), summary })
}

/// Whether the fault has nothing to do with the programs that a Pod uses or is used by.
fn is_local(fault: &Finding) -> bool {
    match fault.component {
        Component::Client | Component::Authorization => false,
        _ => fault.reason != Reason::ErrorInLog && !pod::is_up_to_application(fault),
    }
}

/// The changes in a neighborhood without a fault that are still in effect, the latest first.
pub(crate) fn recent<'a>(
    facts: &'a Facts,
    subject: &'a Object,
    neighborhood: &[&Examination<'a>],
) -> Vec<SuspectedChange> {
    let scope = Scope::new(facts, subject, neighborhood, None);
    let histories = histories(facts, &scope, facts.now - LOOKBACK);
    let writes = histories.iter().flat_map(|it| Edit::writes(facts, it).into_iter().map(move |write| (it, write)));
    let mut writes =
        Vec::from_iter(writes.filter(|(_, it)| it.time >= facts.now - LOOKBACK && it.action != Action::Created));
    writes.sort_by_key(|(_, write)| Reverse(write.time));
    let describe = |(history, write): (&History<'a>, &history::Write)| {
        let edit = Edit::since(facts, history, write).filter(|edit| scope.closeness(edit).is_some())?;
        let fields = Vec::from_iter(edit.fields.iter().filter(|it| edit.write_of(Some(it)).revision == write.revision));
        (!fields.is_empty() || write.action == Action::Deleted).then(|| describe(&edit, &fields))
    };
    writes.into_iter().take(MAX_RECENT).filter_map(describe).collect()
}

/// Those of the objects in the evidence, and of the others that were changed since then and may concern the scope.
fn histories<'a>(facts: &'a Facts, scope: &Scope<'a>, since: Timestamp) -> Vec<History<'a>> {
    let (known, others): (Vec<_>, Vec<_>) =
        history::changed(facts, since).into_iter().partition(|it| scope.contains(it));
    let others = others.into_iter().filter(|object| scope.may_contain(object));
    let mut seen = BTreeSet::new();
    let objects = scope.cited().cloned().chain(known).chain(others).filter(|object| seen.insert(object.clone()));
    objects.take(MAX_OBJECTS).filter_map(|object| History::of(facts, object)).collect()
}

fn describe(edit: &Edit<'_>, fields: &[&Field]) -> SuspectedChange {
    let mut parts = Vec::from_iter(fields.iter().take(MAX_NAMED_FIELDS).map(|field| changes::describe(edit, field)));
    parts.extend((fields.len() > MAX_NAMED_FIELDS).then(|| format!("and {} more", fields.len() - MAX_NAMED_FIELDS)));
    let summary = match (edit.before, edit.after) {
        (None, _) => "created".to_owned(),
        (_, None) => "deleted".to_owned(),
        _ => parts.join(", "),
    };
    let history::Write { revision, time, user, .. } = edit.write_of(fields.first().copied()).clone();
    let fields = fields.iter().map(|it| it.path.clone()).collect();
    SuspectedChange { object: edit.object.clone(), revision, time, user, fields, summary }
}
