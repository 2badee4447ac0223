//! The cause and the intent of a write; see `docs/concepts/tracing.md`.

use std::time::Duration;

use serde_json::{Map, Value};
use trireme_machinery::{meta, tree};
use trireme_telemetry::Cause;

use super::engine::Engine;
use crate::types::trace::Origin;
use crate::types::{Context, Stored, UserInfo};

/// The metadata that operators maintain on the objects that they reconcile.
const BOOKKEEPING: [&str; 2] = ["finalizers", "annotations"];

impl Engine {
    /// Returns the cause stored with the version that `context` writes. `old` is the previous version (`None` for a
    /// create), and `new` the resulting object (`None` for a delete).
    pub(crate) fn cause(
        &self,
        context: &Context,
        old: Option<(&Stored, &Value)>,
        new: Option<&Value>,
    ) -> Option<Cause> {
        let (span, origin) = (context.trace.trace_parent()?, context.trace.origin()?);
        let now = nanos(context.now);
        let previous = old.and_then(|(stored, _)| stored.cause.as_deref());
        let mut cause = Cause::intent(span, now);
        match origin {
            Origin::Client => {}
            Origin::Inferred(since) => (cause.intent_time, cause.inferred) = (since, true),
            // The request could not join the trace, because the object was unknown when it arrived. Its write still
            // joins it.
            Origin::Unattributed => {
                if let Some(found) = self.infer_from_change(context, old, new) {
                    return Some(Cause { cause: found.intent, cause_time: now, inferred: true, ..found });
                }
            }
        }
        if let (Some((_, old)), Some(new)) = (old, new)
            && !changes_intent(old, new)
        {
            let inherited = previous.copied().unwrap_or_default();
            (cause.intent, cause.intent_time) = (inherited.intent, inherited.intent_time);
        }
        Some(cause)
    }

    /// Infers the cause of an untraced write: the intent of the object or of its owner, if it is recent. A service
    /// account's write counts as a reaction only if it is to the status, or the object has a controller.
    pub(super) fn infer_cause(&self, context: &Context, previous: Option<&Cause>, object: &Value) -> Option<Cause> {
        if !is_component(&context.user) && context.info.subresource != "status" && meta::controller(object).is_none() {
            return None;
        }
        let own = previous.copied().filter(|cause| self.is_recent(context, cause));
        // A status or a binding follows from the object itself, but a change to it follows from its owner's latest.
        let follows_object =
            !matches!(context.info.subresource.as_str(), "" | "scale") || context.user.node_name().is_some();
        if own.is_some() && follows_object {
            return own;
        }
        let owners = self.owner_cause(context, object).filter(|cause| self.is_recent(context, cause));
        owners.into_iter().chain(own).max_by_key(|cause| cause.intent_time)
    }

    /// Like [`Self::infer_cause`], once the write's effect is known. A change of nothing but finalizers, annotations and
    /// the status is an operator's reaction to the object.
    pub(super) fn infer_from_change(
        &self,
        context: &Context,
        old: Option<(&Stored, &Value)>,
        new: Option<&Value>,
    ) -> Option<Cause> {
        let previous = old.and_then(|(stored, _)| stored.cause.as_deref());
        self.infer_cause(context, previous, new.or(old.map(|(_, value)| value))?).or_else(|| {
            let is_reaction = !differs_beyond(old?.1, new?, &BOOKKEEPING);
            previous.copied().filter(|cause| is_reaction && self.is_recent(context, cause))
        })
    }

    pub(super) fn is_recent(&self, context: &Context, cause: &Cause) -> bool {
        cause.intent.is_some() && cause.intent_time >= nanos(context.now) - duration_nanos(self.trace_window)
    }

    /// The cause of the object's controller.
    fn owner_cause(&self, context: &Context, object: &Value) -> Option<Cause> {
        let owner = meta::controller(object)?;
        let (group, version) = trireme_machinery::gvk::split_api_version(owner.api_version);
        let kind = self.kinds().by_kind(group, version, owner.kind)?;
        // An object being created may omit its namespace and use the request's.
        let namespace = match meta::namespace(object) {
            _ if !kind.namespaced => "",
            "" => &context.info.namespace,
            namespace => namespace,
        };
        let stored = self.cache.get(&kind.storage, &self.key(&kind, namespace, owner.name))?;
        (*stored.uid == *owner.uid).then(|| stored.cause.as_deref().copied()).flatten()
    }
}

/// Whether an untraced write by this user may be a reaction to an object.
pub(super) fn may_be_controller(user: &UserInfo) -> bool {
    user.node_name().is_some() || user.service_account().is_some() || is_component(user)
}

/// Whether the user is a component that propagates traces because it reacts to objects.
pub(super) fn is_component(user: &UserInfo) -> bool {
    let in_kube_system = user.service_account().is_some_and(|(namespace, _)| namespace == "kube-system");
    let is_listed = matches!(
        user.name.as_str(),
        "system:kube-scheduler"
            | "system:kube-controller-manager"
            | "system:cloud-controller-manager"
            | "system:kube-proxy"
            | "system:apiserver"
            | "trireme:local-path"
            | "trireme:simulator"
    );
    is_listed || in_kube_system || user.node_name().is_some()
}

/// Whether anything changed other than the status, managed fields and the API server's counters.
fn changes_intent(old: &Value, new: &Value) -> bool {
    differs_beyond(old, new, &[])
}

/// Like [`changes_intent`], but also ignores these fields of the metadata.
fn differs_beyond(old: &Value, new: &Value, ignored: &[&str]) -> bool {
    fn entries_except<'a>(map: Option<&'a Map<String, Value>>, excluded: &[&str]) -> Vec<(&'a String, &'a Value)> {
        map.into_iter().flatten().filter(|(key, _)| !excluded.contains(&key.as_str())).collect()
    }
    let ignored_metadata = [ignored, &["managedFields", "resourceVersion", "generation"]].concat();
    entries_except(tree::map(old, &["metadata"]), &ignored_metadata)
        != entries_except(tree::map(new, &["metadata"]), &ignored_metadata)
        || entries_except(old.as_object(), &["status", "metadata"])
            != entries_except(new.as_object(), &["status", "metadata"])
}

fn nanos(at: jiff::Timestamp) -> i64 {
    i64::try_from(at.as_nanosecond()).unwrap_or(i64::MAX)
}

fn duration_nanos(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn status_and_managed_fields_do_not_change_intent() {
        let object = json!({"metadata": {"name": "a", "generation": 1}, "spec": {"x": 1}, "status": {"y": 1}});
        let mut other = object.clone();
        other["status"]["y"] = json!(2);
        other["metadata"]["managedFields"] = json!([{}]);
        assert!(!changes_intent(&object, &other));
        other["metadata"]["labels"] = json!({"a": "b"});
        assert!(changes_intent(&object, &other));
        other = object.clone();
        other["spec"]["x"] = json!(2);
        assert!(changes_intent(&object, &other));
    }

    #[test]
    fn recognizes_components_by_name() {
        assert!(is_component(&UserInfo::new("system:serviceaccount:kube-system:deployment-controller", &[])));
        assert!(is_component(&UserInfo::new("system:node:n1", &["system:nodes"])));
        assert!(is_component(&UserInfo::new("system:cloud-controller-manager", &[])));
        assert!(!is_component(&UserInfo::new("alice", &[])));
        assert!(!is_component(&UserInfo::new("system:serviceaccount:default:builder", &[])));
    }
}
