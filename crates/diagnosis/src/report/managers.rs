//! The tools that manage objects. They would overwrite a patch, or fail on it, so an undo has to go through them.

use jiff::SignedDuration;
use serde_json::Value;

use crate::model::text::{namespace_arg, quoted};
use crate::model::{Facts, Object};
use crate::report::changes::{self, Edit};
use crate::rules::{deletion, release};

/// Managed fields have their times in whole seconds.
const SAME_TIME: SignedDuration = SignedDuration::from_secs(2);
/// Flux's labels, and the kind that each names.
const FLUX: [(&str, &str); 2] =
    [("helm.toolkit.fluxcd.io", "HelmRelease"), ("kustomize.toolkit.fluxcd.io", "Kustomization")];

/// How to undo an edit, and what must be said first. `None` if a patch is the right way.
pub(super) fn undo(facts: &Facts, edit: &Edit<'_>) -> Option<(Option<String>, String)> {
    let object = facts.get(&edit.object).or(edit.after).or(edit.before)?;
    let first = edit.writes.first()?;
    let is_that_write =
        |entry: &Value| changes::entry_time(entry).is_some_and(|at| first.time.duration_since(at).abs() < SAME_TIME);
    // A manager's entry has only the time of its last write.
    let entry = changes::last_manager(object, is_that_write)
        .or_else(|| changes::last_manager(object, |entry| changes::entry_time(entry) > Some(first.time)));
    let manager = entry.and_then(|(entry, _)| entry["manager"].as_str()).unwrap_or_default();
    if let Some((tool, source)) = source(object) {
        let step = match manager.starts_with("kubectl") {
            true => format!("let {tool} sync {source}, since the change was made past it"),
            false => format!("revert it in the Git repository of {source}; {tool} would overwrite a patch"),
        };
        return Some((None, step));
    }
    if release::name(object).is_some() {
        return roll_back(facts, edit, object, manager == "helm");
    }
    let is_applied = entry.is_some_and(|(entry, _)| entry["operation"] == "Apply");
    let is_reconciled = first.user.starts_with("system:serviceaccount:") && !deletion::is_interactive(manager);
    let step = match entry? {
        _ if is_applied => {
            format!("set it back in what {manager} applies; after a patch, its next apply would conflict")
        }
        _ if is_reconciled => format!("set it back through {manager}, which may overwrite a patch"),
        _ => return None,
    };
    Some((None, step))
}

pub(super) fn is_managed(object: &Object) -> bool {
    source(object).is_some() || release::name(object).is_some()
}

/// The tool that keeps the object equal to its source, and that tool's object.
fn source(object: &Object) -> Option<(&'static str, String)> {
    let tracked = object.annotation("argocd.argoproj.io/tracking-id").split(':').next().unwrap_or_default();
    let is_synced = changes::last_manager(object, |entry| entry["manager"] == "argocd-controller").is_some();
    let instance = if is_synced { object.label("app.kubernetes.io/instance") } else { "" };
    if let Some(name) =
        [tracked, object.label("argocd.argoproj.io/instance"), instance].into_iter().find(|it| !it.is_empty())
    {
        return Some(("Argo CD", format!("the Application {name}")));
    }
    FLUX.into_iter().find_map(|(prefix, kind)| {
        let [namespace, name] = ["namespace", "name"].map(|key| object.label(&format!("{prefix}/{key}")));
        (!name.is_empty()).then(|| ("Flux", format!("the {kind} {namespace}/{name}")))
    })
}

fn roll_back(facts: &Facts, edit: &Edit<'_>, object: &Object, is_by_helm: bool) -> Option<(Option<String>, String)> {
    let time = edit.writes.first()?.time;
    let (name, namespace) = release::name(object).zip(Some(release::namespace(object)))?;
    let mut revisions = release::revisions(facts, object);
    revisions.retain(|it| it.creation_timestamp <= Some(time));
    // A deleted object has no managed fields.
    let is_upgrade = |at| edit.after.is_none() && time.duration_since(at) < SignedDuration::from_mins(1);
    let is_by_helm = is_by_helm || revisions.last().and_then(|it| it.creation_timestamp).is_some_and(is_upgrade);
    // A patch takes the fields that it sets from Helm, which matters only to server-side apply.
    let applies = changes::last_manager(object, |it| it["manager"] == "helm" && it["operation"] == "Apply").is_some();
    if !is_by_helm && (!applies || edit.fields.iter().all(|field| field.before.is_null())) {
        return None;
    }
    let undone = if is_by_helm { revisions.pop().and_then(|it| it.creation_timestamp) } else { None };
    let Some(good) = revisions.iter().rfind(|it| matches!(it.status.as_str(), "deployed" | "superseded")) else {
        return Some((
            None,
            format!(
                "roll back to the last revision that worked: helm history {}{}",
                quoted(name),
                namespace_arg(namespace)
            ),
        ));
    };
    let is_added = |claim: &&Object| {
        release::name(claim) == Some(name) && undone.is_some() && claim.creation_timestamp() >= undone
    };
    let added = facts.in_namespace("PersistentVolumeClaim", object.namespace()).find(is_added);
    let loss = added.map(|claim| format!("a rollback deletes {claim} and its data, because a later revision added it"));
    let force = if is_by_helm { "" } else { " --force-conflicts" };
    Some((loss, format!("helm rollback {} {}{force}{}", quoted(name), quoted(&good.version), namespace_arg(namespace))))
}
