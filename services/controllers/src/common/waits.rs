//! Records in a workload's trace what its rollout waits for, and when the rollout is complete.

use std::collections::{BTreeMap, HashMap};
use std::time::SystemTime;

use jiff::Timestamp;
use parking_lot::Mutex;
use trireme_client::{Error, Object, ObjectKey, ReconcileError, context};
use trireme_telemetry::SpanExt as _;
use trireme_telemetry::attributes::READY;
use trireme_telemetry::wait::{Subject, Wait};

use super::pods;
use crate::slim::Pod;

const REFUSED: &str = "refused request";
const MIN_READY: &str = "minReadySeconds";
const JOB_BACKOFF: &str = "Job backoff";

/// The unfinished waits of one controller's objects.
pub(crate) struct Waits {
    resource: &'static str,
    /// The key is an object and a reason.
    open: Mutex<HashMap<(ObjectKey, &'static str), Open>>,
}

struct Open {
    /// The epoch of the shard lease under which the waits were last confirmed, and when that was.
    epoch: Option<i64>,
    confirmed: SystemTime,
    /// By the name of the Pod that is waited for, if there is one.
    waits: BTreeMap<String, Wait>,
}

/// The waits of the object that is being reconciled. Those that it ends, end at the start of the reconciliation.
pub(crate) struct ObjectWaits<'a> {
    all: &'a Waits,
    key: &'a ObjectKey,
    started: SystemTime,
}

impl Waits {
    /// `resource` is as in `replicasets.apps`.
    pub(crate) fn new(resource: &'static str) -> Self {
        Self { resource, open: Mutex::default() }
    }

    /// Call it at the start of a reconciliation.
    pub(crate) fn of<'a>(&'a self, key: &'a ObjectKey) -> ObjectWaits<'a> {
        ObjectWaits { all: self, key, started: SystemTime::now() }
    }

    /// Ends the waits of an object that is gone or finished.
    pub(crate) fn forget(&self, key: &ObjectKey) {
        for reason in [REFUSED, MIN_READY, JOB_BACKOFF] {
            self.open.lock().remove(&(key.clone(), reason));
        }
    }
}

impl ObjectWaits<'_> {
    /// Records the outcome of the requests that create and delete the object's Pods.
    pub(crate) fn requests(&self, failure: Option<&Error>) {
        let is_race = |error: &Error| {
            error.is_conflict() || error.is_already_exists() || error.is_lease_lost() || error.has_no_response()
        };
        if !failure.is_some_and(is_race) {
            self.set(REFUSED, failure.map(|error| (String::new(), error.to_string())));
        }
    }

    /// Like [`Self::requests`], for a step that can also fail without a request.
    pub(crate) fn step<T>(&self, result: &Result<T, ReconcileError>) {
        match result {
            Ok(_) => self.requests(None),
            Err(ReconcileError::Call(error)) => self.requests(Some(error)),
            Err(ReconcileError::Other(_)) => {}
        }
    }

    /// Records which Pods are ready but not yet available.
    pub(crate) fn min_ready<'p>(&self, owned: impl Iterator<Item = &'p Pod>, seconds: i32, now: Timestamp) {
        let is_waiting = |pod: &&Pod| seconds > 0 && pods::is_ready(pod) && !pods::is_available(pod, seconds, now);
        let describe = |name: String| (name.clone(), format!("Pod {name} must stay ready for {seconds} s"));
        self.set(MIN_READY, owned.filter(is_waiting).map(|pod| describe(pod.key().name)));
    }

    /// Records whether a Job delays the replacement of a failed Pod.
    pub(crate) fn job_backoff(&self, is_backing_off: bool) {
        let wait = || (String::new(), "a Pod has failed, and its replacement is delayed".to_owned());
        self.set(JOB_BACKOFF, is_backing_off.then(wait));
    }

    /// Replaces the waits that have a reason. Each is given by its Pod's name and its message.
    fn set(&self, reason: &'static str, current: impl IntoIterator<Item = (String, String)>) {
        let current = BTreeMap::from_iter(current);
        let mut open = self.all.open.lock();
        if current.is_empty() && open.is_empty() {
            return;
        }
        let id = (self.key.clone(), reason);
        let epoch = context::current_fence().map(|fence| fence.epoch);
        let mut waits = BTreeMap::new();
        if let Some(before) = open.remove(&id) {
            for (name, wait) in before.waits {
                if before.epoch != epoch {
                    // Another worker has had the shard since.
                    wait.end(before.confirmed, None);
                } else if current.contains_key(&name) {
                    waits.insert(name, wait);
                } else {
                    wait.end(self.started, trireme_telemetry::current());
                }
            }
        }
        for (name, message) in current {
            if let Some(wait) = waits.get_mut(&name) {
                wait.set_message(message);
            } else if let Some(parent) = trireme_telemetry::current() {
                let subject = Subject::new(self.all.resource, &self.key.namespace, &self.key.name);
                waits.insert(name, Wait::new(subject, reason, message, parent, SystemTime::now()).announce());
            }
        }
        if !waits.is_empty() {
            open.insert(id, Open { epoch, confirmed: SystemTime::now(), waits });
        }
    }
}

/// Marks the running reconciliation as one that has reported its object's rollout as complete.
pub(crate) fn mark_complete() {
    tracing::Span::current().attribute(READY, "rollout");
}
