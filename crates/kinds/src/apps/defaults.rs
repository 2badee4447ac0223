//! Defaults of workloads.

use trireme_machinery::schema::DefaultFn;

use crate::defaults::{Object, absent, empty, ensure, items, object, text};

/// The defaulting functions, by type name.
pub(crate) const DEFAULTS: &[(&str, DefaultFn)] = &[
    ("apps.v1.Deployment", deployment),
    ("apps.v1.DaemonSet", daemon_set),
    ("apps.v1.StatefulSet", stateful_set),
    ("apps.v1.ReplicaSet", |o| with_spec(o, |spec| absent(spec, "replicas", 1))),
];

fn with_spec(obj: &mut Object, set: impl FnOnce(&mut Object)) {
    if let Some(spec) = ensure(obj, "spec") {
        set(spec);
    }
}

/// Upstream cannot distinguish a missing bound from 0. This shows when another strategy type leaves the bounds
/// undefaulted.
fn unused_bounds(strategy: &mut Object) {
    if let Some(rolling) = object(strategy, "rollingUpdate") {
        absent(rolling, "maxUnavailable", 0);
        absent(rolling, "maxSurge", 0);
    }
}

fn deployment(deployment: &mut Object) {
    with_spec(deployment, |spec| {
        absent(spec, "replicas", 1);
        absent(spec, "revisionHistoryLimit", 10);
        absent(spec, "progressDeadlineSeconds", 600);
        if let Some(strategy) = ensure(spec, "strategy") {
            empty(strategy, "type", "RollingUpdate");
            if text(strategy, "type") == "RollingUpdate"
                && let Some(rolling) = ensure(strategy, "rollingUpdate")
            {
                absent(rolling, "maxUnavailable", "25%");
                absent(rolling, "maxSurge", "25%");
            }
            unused_bounds(strategy);
        }
    });
}

fn daemon_set(set: &mut Object) {
    with_spec(set, |spec| {
        absent(spec, "revisionHistoryLimit", 10);
        if let Some(strategy) = ensure(spec, "updateStrategy") {
            empty(strategy, "type", "RollingUpdate");
            if text(strategy, "type") == "RollingUpdate"
                && let Some(rolling) = ensure(strategy, "rollingUpdate")
            {
                absent(rolling, "maxUnavailable", 1);
                absent(rolling, "maxSurge", 0);
            }
            unused_bounds(strategy);
        }
    });
}

fn stateful_set(set: &mut Object) {
    with_spec(set, |spec| {
        empty(spec, "podManagementPolicy", "OrderedReady");
        // Upstream's conversion sets these regardless of what the client sent.
        for claim in items(spec, "volumeClaimTemplates") {
            claim.insert("apiVersion".to_owned(), "v1".into());
            claim.insert("kind".to_owned(), "PersistentVolumeClaim".into());
        }
        absent(spec, "replicas", 1);
        absent(spec, "revisionHistoryLimit", 10);
        if let Some(strategy) = ensure(spec, "updateStrategy") {
            if text(strategy, "type").is_empty() {
                empty(strategy, "type", "RollingUpdate");
                absent(strategy, "rollingUpdate", Object::new());
            }
            if text(strategy, "type") == "RollingUpdate"
                && let Some(rolling) = object(strategy, "rollingUpdate")
            {
                absent(rolling, "partition", 0);
                absent(rolling, "maxUnavailable", 1);
            }
        }
        if let Some(policy) = ensure(spec, "persistentVolumeClaimRetentionPolicy") {
            empty(policy, "whenDeleted", "Retain");
            empty(policy, "whenScaled", "Retain");
        }
    });
}
