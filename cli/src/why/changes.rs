//! Adds the change that preceded a fault to a diagnosis, if the cluster has a recorder.

use futures::future::join_all;
use trireme_diagnosis::{
    Answer, Change, Component, Facts, Outcome, Subject, cite_change, note_missing_history, related_objects,
};
use trireme_recorder::model::Action;

use crate::access::{Api, Resources};
use crate::history::client::{self, Target};
use crate::history::summary;

/// How many of an object's latest changes are considered.
const LIMIT: &str = "20";

pub(super) async fn cite(api: &Api, resources: &Resources, facts: &Facts, answer: Answer) -> Answer {
    if !client::is_installed(resources) || answer.component == Component::Recorder {
        return answer;
    }
    let objects = related_objects(facts, &answer);
    let mut changes = Vec::new();
    for result in join_all(objects.iter().map(|object| changes_of(api, resources, object))).await {
        match result {
            Ok(found) => changes.extend(found),
            // The caller may not read that object.
            Err(Outcome::Refused(status)) if status.code < 500 => {}
            Err(failure) => return note_missing_history(answer, &failure),
        }
    }
    cite_change(answer, &changes, facts.now)
}

async fn changes_of(api: &Api, resources: &Resources, object: &Subject) -> Result<Vec<Change>, Outcome> {
    let Some(resource) = resources.called(&object.kind) else { return Ok(Vec::new()) };
    let namespace = if resource.namespaced { object.namespace.as_str() } else { "" };
    let target = Target { resource: resource.name(), namespace, name: &object.name };
    let history = client::history(api, &target, &[("skipStatus", "true"), ("limit", LIMIT)]).await?;
    let attributed = history
        .changes
        .into_iter()
        .filter(|change| change.action != Action::Observed && !change.origin.user.is_empty());
    let changes = attributed.map(|change| Change {
        object: object.clone(),
        revision: change.revision,
        time: change.origin.time,
        summary: summary(&change),
        user: change.origin.user,
    });
    Ok(changes.collect())
}
