//! On a cluster without a recorder, compares a workload's template with that of an earlier revision that works.

use serde_json::{Value, json};

use crate::model::history::{Action, Write};
use crate::model::{Facts, Object, difference, references};
use crate::report::changes::{self, Edit};

const HASH_LABEL: &str = "pod-template-hash";

pub(super) fn difference<'a>(facts: &'a Facts, workload: &'a Object) -> Option<Edit<'a>> {
    let kind = if workload.kind() == "Deployment" { "ReplicaSet" } else { "ControllerRevision" };
    facts.has_all(kind, workload.namespace());
    let mut revisions = facts.controlled(kind, workload);
    revisions
        .sort_by_key(|it| it.number("/revision").or(it.annotation("deployment.kubernetes.io/revision").parse().ok()));
    let current = revisions.pop()?;
    let pod = |revision: &Object| {
        let is_own = |pod: &&Object| revision.name().ends_with(pod.label("controller-revision-hash"));
        let owner = if kind == "ReplicaSet" { revision } else { workload };
        facts.controlled("Pod", owner).into_iter().filter(is_own).find(|pod| pod.is_ready())
    };
    // A StatefulSet's current revision is its first one, or the last that was rolled out completely.
    let was_complete =
        |it: &Object| it.name() == workload.text("/status/currentRevision") && it.number("/revision") > Some(1);
    let good = revisions.into_iter().rfind(|it| pod(it).is_some() || was_complete(it))?;
    let mut fields = difference::compare(&template(good), &template(workload));
    fields.retain(|field| !changes::is_restart(field));

    // The configuration may differ too, and its earlier content is unknown.
    let started = pod(good).unwrap_or(good).creation_timestamp();
    let sources = references::of_pod(workload);
    let is_latent = sources.iter().filter_map(|it| it.resolve(facts).found()).any(|it| it.last_written() > started);
    let entry = changes::last_manager(workload, |entry| entry["fieldsV1"]["f:spec"]["f:template"].is_object());
    let write = Write {
        action: Action::Updated,
        revision: workload.revision()?,
        time: entry.map(|(_, at)| at).or(current.creation_timestamp())?,
        user: entry.and_then(|(entry, _)| entry["manager"].as_str()).unwrap_or("an unknown user").to_owned(),
        trace_id: String::new(),
        fields: Vec::new(),
    };
    let version = Some(workload).filter(|_| !fields.is_empty());
    let object = version?.subject();
    Some(Edit {
        object,
        writes: vec![write],
        before: version,
        after: version,
        fields,
        is_latent,
        is_history_complete: true,
    })
}

/// Only the template, without what controllers add to it.
fn template(object: &Object) -> Value {
    let mut template = object.0.get("data").unwrap_or(&object.0)["spec"]["template"].clone();
    trireme_machinery::tree::remove(&mut template, &["$patch"]);
    trireme_machinery::tree::remove(&mut template, &["metadata", "labels", HASH_LABEL]);
    json!({"spec": {"template": template}})
}
