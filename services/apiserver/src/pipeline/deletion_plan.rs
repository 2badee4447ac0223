//! Computes a deletion's grace period, finalizers and propagation, as upstream's `BeforeDelete` and `Store.Delete` do.

use jiff::{SignedDuration, Timestamp};
use serde_json::Value;
use trireme_kinds::Kind;
use trireme_machinery::meta::{self, FOREGROUND, ORPHAN};

use crate::input::delete_options::{DeleteOptions, Propagation};

/// The maximum Go duration in seconds: 292 years. A longer grace period is clamped to it; upstream's overflows.
const MAX_GRACE_SECONDS: i64 = i64::MAX / 1_000_000_000;

/// The effect of a deletion on one version of an object.
#[derive(Debug, PartialEq)]
pub(super) enum Plan {
    /// Remove the object; this is its final state.
    Remove(Value),
    /// Keep the object, updated to this.
    MarkTerminating(Value),
    /// Leave the object unchanged: it is already being deleted.
    AlreadyTerminating,
}

/// The effect of a deletion on an object's grace period.
enum Grace {
    /// It has no grace period, or none left.
    None,
    /// It keeps its current grace period.
    Unchanged,
    /// The end of its grace period, and the length in seconds.
    Until(Timestamp, i64),
}

/// Decides what the deletion does to this version of the object.
pub(super) fn plan(kind: &Kind, old: &Value, options: &DeleteOptions, now: Timestamp) -> Plan {
    let mut new = old.clone();
    set_gc_finalizer(kind, &mut new, options);
    if kind.rules.terminates && !meta::is_deleting(old) {
        meta::set_deletion_timestamp(&mut new, Some(now));
        kind.hooks.prepare_termination(&mut new, old, now);
        return Plan::MarkTerminating(new);
    }
    if kind.hooks.is_held(old) {
        return Plan::AlreadyTerminating;
    }
    let no_finalizers = meta::finalizers(&new).next().is_none();
    let (end, seconds) = match next_grace(kind, old, options.grace_period_seconds, now) {
        Grace::Unchanged => return Plan::AlreadyTerminating,
        Grace::None if no_finalizers => return Plan::Remove(new),
        Grace::None => (meta::deletion_timestamp(old).unwrap_or(now).min(now), 0),
        Grace::Until(end, seconds) => (end, seconds),
    };
    meta::set_deletion_timestamp(&mut new, Some(end));
    meta::set_deletion_grace_period_seconds(&mut new, Some(seconds));
    if !meta::is_deleting(old) && meta::generation(old) > 0 {
        meta::set_generation(&mut new, meta::generation(old).saturating_add(1));
    }
    if no_finalizers && seconds == 0 {
        return Plan::Remove(new);
    }
    if new == *old { Plan::AlreadyTerminating } else { Plan::MarkTerminating(new) }
}

/// Whether an update removes the last thing that blocked an object's deletion.
pub(super) fn should_delete_during_update(kind: &Kind, new: &Value, old: &Value) -> bool {
    meta::is_deleting(old)
        && meta::deletion_grace_period_seconds(old).unwrap_or(0) == 0
        && meta::finalizers(new).next().is_none()
        && !kind.hooks.is_held(new)
}

/// A grace period is set once, and can only be shortened afterwards. A negative one becomes one second.
fn next_grace(kind: &Kind, old: &Value, requested: Option<i64>, now: Timestamp) -> Grace {
    let non_negative = |seconds: i64| if seconds < 0 { 1 } else { seconds };
    let requested = requested.map(non_negative);
    let Some(period) = kind.hooks.graceful_delete(old, requested) else { return Grace::None };
    let Some(end) = meta::deletion_timestamp(old) else { return Grace::Until(add_seconds(now, period), period) };
    let current = meta::deletion_grace_period_seconds(old).map_or(0, non_negative);
    if current == 0 {
        return Grace::None;
    }
    let Some(shorter) = requested.filter(|seconds| *seconds < current) else { return Grace::Unchanged };
    let end = add_seconds(add_seconds(end, -current), shorter);
    // If the new end has passed, leave one second so that a graceful deletion does not become a forced one.
    if end < now { Grace::Until(now, shorter.min(1)) } else { Grace::Until(end, shorter) }
}

fn add_seconds(at: Timestamp, seconds: i64) -> Timestamp {
    at.checked_add(SignedDuration::from_secs(seconds.clamp(-MAX_GRACE_SECONDS, MAX_GRACE_SECONDS))).unwrap_or(at)
}

/// Sets the garbage collector finalizer that the options request, falling back to the object's and then to the kind's
/// default.
fn set_gc_finalizer(kind: &Kind, object: &mut Value, options: &DeleteOptions) {
    const FINALIZERS: [(&str, Propagation); 2] = [(ORPHAN, Propagation::Orphan), (FOREGROUND, Propagation::Foreground)];
    let kind_default = match kind.rules.propagation {
        trireme_kinds::Propagation::Unsupported => return,
        trireme_kinds::Propagation::Orphan => Propagation::Orphan,
        trireme_kinds::Propagation::Background => Propagation::Background,
    };
    let object_policy =
        FINALIZERS.into_iter().find(|(name, _)| meta::has_finalizer(object, name)).map(|(_, policy)| policy);
    let effective = match options.orphan_dependents {
        Some(true) => Propagation::Orphan,
        Some(false) => Propagation::Background,
        None => options.propagation.or(object_policy).unwrap_or(kind_default),
    };
    for (name, policy) in FINALIZERS {
        if policy == effective {
            meta::add_finalizer(object, name);
        } else {
            meta::remove_finalizer(object, name);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use trireme_kinds::Registry;

    use super::*;

    /// Plans a deletion at the Unix time `second`.
    fn delete(resource: &str, object: &Value, options: Value, second: i64) -> Plan {
        let kind = Registry::builtin().iter().find(|kind| kind.plural == resource).unwrap();
        plan(kind, object, &DeleteOptions::from_value(&options).unwrap(), Timestamp::from_second(second).unwrap())
    }

    fn marked(plan: Plan) -> Value {
        let Plan::MarkTerminating(new) = plan else { panic!("{plan:?}") };
        new
    }

    /// The second at which the grace period ends, and its length.
    fn grace_of(object: &Value) -> (i64, Option<i64>) {
        (meta::deletion_timestamp(object).unwrap().as_second(), meta::deletion_grace_period_seconds(object))
    }

    fn foreground() -> Value {
        json!({"propagationPolicy": "Foreground"})
    }

    fn with_grace(seconds: i64) -> Value {
        json!({"gracePeriodSeconds": seconds})
    }

    fn pod() -> Value {
        json!({"metadata": {"name": "p"}, "spec": {"nodeName": "n"}})
    }

    #[test]
    fn propagation_policy_sets_finalizers() {
        let object = json!({"metadata": {"name": "a", "generation": 3}});
        assert_eq!(delete("deployments", &object, json!({}), 5), Plan::Remove(object.clone()));
        assert_eq!(delete("events", &object, foreground(), 5), Plan::Remove(object.clone()));
        let new = marked(delete("deployments", &object, foreground(), 5));
        assert_eq!(new["metadata"]["finalizers"], json!([FOREGROUND]));
        assert_eq!((meta::generation(&new), grace_of(&new)), (4, (5, Some(0))));
        assert_eq!(delete("deployments", &new, json!({}), 6), Plan::AlreadyTerminating);
        let new = marked(delete("deployments", &new, json!({"orphanDependents": true}), 6));
        assert_eq!(new["metadata"]["finalizers"], json!([ORPHAN]));
    }

    #[test]
    fn grace_period_only_shortens_and_never_into_the_past() {
        let pod = marked(delete("pods", &pod(), with_grace(60), 100));
        assert_eq!(grace_of(&pod), (160, Some(60)));
        assert_eq!(delete("pods", &pod, with_grace(60), 120), Plan::AlreadyTerminating);
        assert_eq!(grace_of(&marked(delete("pods", &pod, with_grace(30), 120))), (130, Some(30)));
        assert_eq!(grace_of(&marked(delete("pods", &pod, with_grace(10), 120))), (120, Some(1)));
        assert!(
            matches!(delete("pods", &pod, with_grace(0), 120), Plan::Remove(last) if grace_of(&last) == (120, Some(0)))
        );
    }

    #[test]
    fn accepts_any_grace_period() {
        assert_eq!(grace_of(&marked(delete("pods", &pod(), with_grace(i64::MIN), 100))), (101, Some(1)));
        let pod = marked(delete("pods", &pod(), with_grace(i64::MAX), 100));
        assert_eq!(grace_of(&pod), (100 + MAX_GRACE_SECONDS, Some(i64::MAX)));
        assert_eq!(grace_of(&marked(delete("pods", &pod, with_grace(30), 120))), (130, Some(30)));
    }

    #[test]
    fn zero_grace_period_does_not_wait() {
        let pod = marked(delete("pods", &pod(), foreground(), 100));
        assert_eq!(grace_of(&pod), (100, Some(0)));
        assert!(matches!(delete("pods", &pod, json!({"propagationPolicy": "Background"}), 101), Plan::Remove(_)));
    }

    #[test]
    fn namespace_waits_for_its_finalizers() {
        let namespace = json!({"metadata": {"name": "a"}, "spec": {"finalizers": ["kubernetes"]}});
        assert!(meta::has_finalizer(&marked(delete("namespaces", &namespace, foreground(), 5)), FOREGROUND));
        let mut new = marked(delete("namespaces", &namespace, json!({}), 5));
        assert_eq!((&new["status"]["phase"], grace_of(&new)), (&json!("Terminating"), (5, None)));
        assert_eq!(delete("namespaces", &new, json!({}), 6), Plan::AlreadyTerminating);
        new["spec"]["finalizers"] = json!([]);
        assert!(matches!(delete("namespaces", &new, json!({}), 6), Plan::Remove(_)));
    }

    #[test]
    fn crd_waits_for_its_objects() {
        let definition = json!({"metadata": {"name": "a", "generation": 1}});
        let new = marked(delete("customresourcedefinitions", &definition, foreground(), 5));
        assert_eq!(new["metadata"]["finalizers"], json!([trireme_kinds::CLEANUP_FINALIZER]));
        assert_eq!((meta::generation(&new), grace_of(&new)), (1, (5, None)));
        assert_eq!(new["status"]["conditions"][0]["reason"], "InstanceDeletionPending");
    }
}
