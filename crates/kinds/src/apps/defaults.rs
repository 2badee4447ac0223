//! Defaults of workloads.

use trireme_machinery::schema::DefaultFn;

use crate::defaults::{Object, ensure_object, items_mut, object_mut, set_if_absent, set_if_empty, text};

/// The defaulting functions, by type name.
pub(crate) const DEFAULTS: &[(&str, DefaultFn)] = &[
    ("apps.v1.Deployment", deployment),
    ("apps.v1.DaemonSet", daemon_set),
    ("apps.v1.StatefulSet", stateful_set),
    ("apps.v1.ReplicaSet", |o| with_spec(o, |spec| set_if_absent(spec, "replicas", 1))),
];

fn with_spec(obj: &mut Object, set_defaults: impl FnOnce(&mut Object)) {
    if let Some(spec) = ensure_object(obj, "spec") {
        set_defaults(spec);
    }
}

/// Upstream cannot distinguish a missing `maxUnavailable` or `maxSurge` from 0. This is visible when the strategy is
/// not `RollingUpdate`, so that neither is defaulted.
fn zero_unset_bounds(strategy: &mut Object) {
    if let Some(rolling) = object_mut(strategy, "rollingUpdate") {
        set_if_absent(rolling, "maxUnavailable", 0);
        set_if_absent(rolling, "maxSurge", 0);
    }
}

fn deployment(deployment: &mut Object) {
    with_spec(deployment, |spec| {
        set_if_absent(spec, "replicas", 1);
        set_if_absent(spec, "revisionHistoryLimit", 10);
        set_if_absent(spec, "progressDeadlineSeconds", 600);
        if let Some(strategy) = ensure_object(spec, "strategy") {
            set_if_empty(strategy, "type", "RollingUpdate");
            if text(strategy, "type") == "RollingUpdate"
                && let Some(rolling) = ensure_object(strategy, "rollingUpdate")
            {
                set_if_absent(rolling, "maxUnavailable", "25%");
                set_if_absent(rolling, "maxSurge", "25%");
            }
            zero_unset_bounds(strategy);
        }
    });
}

fn daemon_set(set: &mut Object) {
    with_spec(set, |spec| {
        set_if_absent(spec, "revisionHistoryLimit", 10);
        if let Some(strategy) = ensure_object(spec, "updateStrategy") {
            set_if_empty(strategy, "type", "RollingUpdate");
            if text(strategy, "type") == "RollingUpdate"
                && let Some(rolling) = ensure_object(strategy, "rollingUpdate")
            {
                set_if_absent(rolling, "maxUnavailable", 1);
                set_if_absent(rolling, "maxSurge", 0);
            }
            zero_unset_bounds(strategy);
        }
    });
}

fn stateful_set(set: &mut Object) {
    with_spec(set, |spec| {
        set_if_empty(spec, "podManagementPolicy", "OrderedReady");
        // Upstream's conversion sets these regardless of what the client sent.
        for claim in items_mut(spec, "volumeClaimTemplates") {
            claim.insert("apiVersion".to_owned(), "v1".into());
            claim.insert("kind".to_owned(), "PersistentVolumeClaim".into());
        }
        set_if_absent(spec, "replicas", 1);
        set_if_absent(spec, "revisionHistoryLimit", 10);
        if let Some(strategy) = ensure_object(spec, "updateStrategy") {
            if text(strategy, "type").is_empty() {
                set_if_empty(strategy, "type", "RollingUpdate");
                set_if_absent(strategy, "rollingUpdate", Object::new());
            }
            if text(strategy, "type") == "RollingUpdate"
                && let Some(rolling) = object_mut(strategy, "rollingUpdate")
            {
                set_if_absent(rolling, "partition", 0);
                set_if_absent(rolling, "maxUnavailable", 1);
            }
        }
        if let Some(policy) = ensure_object(spec, "persistentVolumeClaimRetentionPolicy") {
            set_if_empty(policy, "whenDeleted", "Retain");
            set_if_empty(policy, "whenScaled", "Retain");
        }
    });
}
