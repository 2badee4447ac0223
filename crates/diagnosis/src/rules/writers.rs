//! Finds a field that two writers keep setting to different values.

use std::collections::{BTreeMap, BTreeSet};

use jiff::SignedDuration;
use trireme_machinery::time;

use crate::model::history::{self, Action, History, Write};
use crate::model::{Component, Facts, Finding, Object, Place, Reason};

/// How often a field must have been set back, and how recently.
const MIN_REVERSALS: usize = 2;
const MAX_AGE: SignedDuration = SignedDuration::from_mins(15);

/// Checks the object, or an autoscaler's target.
pub(crate) fn diagnose(facts: &Facts, subject: &Object) -> Option<Finding> {
    let object = match subject.at("/spec/scaleTargetRef/kind").as_str() {
        Some(kind) => facts.find(kind, subject.namespace(), subject.text("/spec/scaleTargetRef/name"))?,
        None => subject,
    };
    history::was_changed(facts, object.kind(), object.namespace(), object.name(), 2).then_some(())?;
    let history = History::of(facts, object.subject())?;
    let mut by_field = BTreeMap::<&str, Vec<(&Write, Option<&str>)>>::new();
    for write in history.changes.iter().filter(|write| write.action == Action::Updated) {
        for field in write.fields.iter().filter(|field| !field.path.contains("annotations")) {
            by_field.entry(&field.path).or_default().push((write, field.after.as_deref()));
        }
    }
    let is_reversal = |writes: &&[(&Write, Option<&str>)]| {
        let [(first, value), (other, _), (last, again)] = writes[..] else { return false };
        first.user == last.user && first.user != other.user && value == again
    };
    let (path, writes) = by_field.iter().find(|(_, writes)| {
        writes.windows(3).filter(is_reversal).count() >= MIN_REVERSALS
            && writes.last().is_some_and(|(write, _)| facts.now.duration_since(write.time) <= MAX_AGE)
    })?;
    let users = Vec::from_iter(BTreeSet::from_iter(writes.iter().map(|(write, _)| write.user.as_str())));
    let sentence = format!("{} keep overwriting each other's value of {path} in {object}.", users.join(" and "));
    let mut finding =
        Finding::new(Component::Client, Reason::ConflictingWriters, sentence).since(Some(writes[0].0.time));
    let managers = object.list("/metadata/managedFields").iter().filter(|entry| entry["subresource"] != "status");
    let managers = Vec::from_iter(BTreeSet::from_iter(managers.filter_map(|entry| entry["manager"].as_str())));
    if !managers.is_empty() {
        finding = finding.because(&format!("Its field managers are {}.", managers.join(", ")));
    }
    for (write, _) in &writes[writes.len() - 4..] {
        let text = format!("{path} was set by {} at {}", write.user, time::format(write.time));
        finding = finding.cite(Some(object.subject()), Place::Revision(write.revision), text);
    }
    Some(finding.next(format!("remove {path} from what one of them applies")))
}
