//! The scheduling queue.
//!
//! A Pod is *active* (ordered by priority, then by age), *backing off* after a failed attempt (from 1 s, doubling to at
//! most 10 s), *parked* (Kubernetes' unschedulable pool), or *gated*. A cluster event requeues the parked Pods that it
//! may help, and after five minutes a parked Pod is retried anyway. A requeued Pod that is still backing off is tried
//! early when no Pod is active, unless its last attempt ended in an error.
//!
//! The queue is pure: the time is an argument, and nothing here blocks.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use trireme_client::{Triggers, trigger::HandledIntents};
use trireme_service::backoff::exponential;

use crate::model::PodInfo;

/// Pods whose backoff ends within the same window are ordered by priority.
const BACKOFF_WINDOW: Duration = Duration::from_secs(1);
/// The initial backoff.
const INITIAL_BACKOFF: Duration = Duration::from_secs(1);
/// The maximum backoff.
const MAX_BACKOFF: Duration = Duration::from_secs(10);
/// A parked Pod is retried after this time even without an event.
const MAX_PARKED_TIME: Duration = Duration::from_secs(300);

/// A queued Pod.
#[derive(Debug, Clone)]
pub(crate) struct QueuedPod {
    /// Its latest version.
    pub(crate) pod: Arc<PodInfo>,
    /// The number of scheduling attempts.
    pub(crate) attempts: u32,
    /// When it was first queued.
    pub(crate) since: Instant,
    /// Its triggers: the trace contexts of the events that queued it.
    pub(crate) triggers: Triggers,
    /// The handled intents: those that earlier attempts have already been traced under.
    pub(crate) reacted: HandledIntents,
    /// The plugins that rejected it in the last attempt.
    plugins: BTreeSet<&'static str>,
    /// Consecutive failed attempts, which determine the backoff.
    failures: u32,
    last_attempt: Option<Instant>,
    queued_at: Instant,
}

type ActiveKey = (Reverse<i32>, Instant, u64);
/// A time, with priority and sequence number as tie-breakers.
type TimeKey = (Instant, Reverse<i32>, u64);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Location {
    Active(ActiveKey),
    Backoff(TimeKey),
    /// Backing off and never tried early: after an error, or after [`Queue::retry_after_backoff`].
    Errored(TimeKey),
    Parked(TimeKey),
    Gated,
}

/// The state of a Pod since it was popped.
#[derive(Debug)]
enum InFlight {
    Unchanged,
    Changed(Arc<PodInfo>),
    /// It was deleted or bound, or is terminating, so it is not requeued.
    Removed,
}

#[derive(Debug)]
struct Entry {
    queued: QueuedPod,
    location: Location,
}

/// The Pods that wait for a node.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    entries: HashMap<String, Entry>,
    active: BTreeMap<ActiveKey, String>,
    /// Ordered by the end of their backoff.
    backoff: BTreeMap<TimeKey, String>,
    errored: BTreeMap<TimeKey, String>,
    /// Ordered by when they were parked.
    parked: BTreeMap<TimeKey, String>,
    /// Pods that were popped and are neither requeued nor done.
    in_flight: HashMap<String, InFlight>,
    sequence: u64,
    /// The origin of the backoff windows.
    origin: Option<Instant>,
}

// === impl QueuedPod ===

impl QueuedPod {
    /// A newly queued Pod.
    pub(crate) fn new(pod: Arc<PodInfo>, triggers: Triggers, now: Instant) -> Self {
        Self {
            pod,
            attempts: 0,
            since: now,
            triggers,
            reacted: HandledIntents::default(),
            plugins: BTreeSet::new(),
            failures: 0,
            last_attempt: None,
            queued_at: now,
        }
    }

    /// When it was last added to the queue, or woken by an event.
    pub(crate) fn queued_at(&self) -> Instant {
        self.queued_at
    }

    /// When the backoff after its last attempt ends.
    fn backoff_end(&self) -> Option<Instant> {
        let backoff = exponential(INITIAL_BACKOFF, MAX_BACKOFF, self.failures.checked_sub(1)?);
        Some(self.last_attempt? + backoff)
    }
}

// === impl Queue ===

impl Queue {
    /// Adds or updates an unbound Pod. `should_requeue` is the queueing hint: it decides, from the plugins that
    /// rejected the Pod, whether an update requeues it.
    pub(crate) fn set(
        &mut self,
        pod: Arc<PodInfo>,
        triggers: Triggers,
        now: Instant,
        should_requeue: impl FnOnce(&BTreeSet<&'static str>, &Arc<PodInfo>, &Arc<PodInfo>) -> bool,
    ) {
        let uid = pod.uid().to_owned();
        if self.update_in_flight(&pod) {
            return;
        }
        let Some(mut entry) = self.take(&uid) else {
            let queued = QueuedPod::new(pod, triggers, now);
            self.enqueue(queued);
            return;
        };
        let old = std::mem::replace(&mut entry.queued.pod, pod);
        let new = entry.queued.pod.clone();
        match entry.location {
            Location::Gated => {
                entry.queued.triggers = triggers;
                entry.queued.queued_at = now;
                self.enqueue(entry.queued);
            }
            Location::Parked(_) if should_requeue(&entry.queued.plugins, &old, &new) => {
                entry.queued.triggers.merge(triggers);
                self.requeue(entry.queued, now);
            }
            location => {
                if matches!(location, Location::Active(_)) {
                    entry.queued.triggers.merge(triggers);
                }
                self.insert(entry.queued, location);
            }
        }
    }

    /// Records a new version of a popped Pod, to be used if it is requeued. Returns false if the Pod is not in flight.
    pub(crate) fn update_in_flight(&mut self, pod: &Arc<PodInfo>) -> bool {
        let Some(state) = self.in_flight.get_mut(pod.uid()) else { return false };
        *state = InFlight::Changed(pod.clone());
        true
    }

    /// Removes a Pod that was deleted or bound, or is terminating. If it is in flight, it will not be requeued.
    pub(crate) fn remove(&mut self, uid: &str) {
        self.take(uid);
        if let Some(state) = self.in_flight.get_mut(uid) {
            *state = InFlight::Removed;
        }
    }

    /// Takes the next Pod. The caller must follow up with [`Queue::add_unschedulable`], [`Queue::requeue_after_error`]
    /// or [`Queue::done`].
    pub(crate) fn pop(&mut self, now: Instant) -> Option<QueuedPod> {
        self.flush_due(now);
        let uid = self.active.values().next().or_else(|| self.backoff.values().next())?.clone();
        let mut queued = self.take(&uid)?.queued;
        queued.attempts += 1;
        queued.last_attempt = Some(now);
        self.in_flight.insert(uid, InFlight::Unchanged);
        Some(queued)
    }

    /// Parks an unschedulable Pod until the queueing hint of one of the plugins that rejected it matches an event.
    pub(crate) fn add_unschedulable(&mut self, queued: QueuedPod, plugins: BTreeSet<&'static str>, now: Instant) {
        let Some(mut queued) = self.finish_attempt(queued) else { return };
        queued.failures += 1;
        queued.plugins = plugins;
        if queued.pod.is_gated() {
            self.enqueue(queued);
        } else {
            let key = (now, Reverse(queued.pod.priority()), self.next_sequence());
            self.insert(queued, Location::Parked(key));
        }
    }

    /// Parks a popped Pod that was not attempted, because it waits for this plugin. It keeps its triggers.
    pub(crate) fn postpone(&mut self, mut queued: QueuedPod, plugin: &'static str, now: Instant) {
        self.in_flight.remove(queued.pod.uid());
        queued.attempts -= 1;
        queued.plugins = BTreeSet::from([plugin]);
        let key = (now, Reverse(queued.pod.priority()), self.next_sequence());
        self.insert(queued, Location::Parked(key));
    }

    /// Requeues a Pod with backoff after an error. Returns its latest version, or `None` if it was removed.
    pub(crate) fn requeue_after_error(&mut self, queued: QueuedPod, now: Instant) -> Option<Arc<PodInfo>> {
        let mut queued = self.finish_attempt(queued)?;
        queued.failures += 1;
        queued.plugins.clear();
        let pod = queued.pod.clone();
        let key = self.time_key(&queued, now);
        self.insert(queued, Location::Errored(key));
        Some(pod)
    }

    /// Finishes a popped Pod without requeueing it.
    pub(crate) fn done(&mut self, uid: &str) {
        self.in_flight.remove(uid);
    }

    /// Requeues the unschedulable Pods that an event may make schedulable, according to the queueing hint
    /// `should_requeue`.
    pub(crate) fn requeue_on_event(
        &mut self,
        triggers: &Triggers,
        now: Instant,
        should_requeue: impl Fn(&BTreeSet<&'static str>, &PodInfo) -> bool,
    ) {
        let matches_hint = |queued: &QueuedPod| should_requeue(&queued.plugins, &queued.pod);
        let mut uids = self.matching(&self.parked, matches_hint);
        // After an error, no plugin has rejected the Pod, so no hint applies.
        uids.extend(self.matching(&self.errored, |queued| !queued.plugins.is_empty() && matches_hint(queued)));
        for uid in uids {
            if let Some(mut entry) = self.take(&uid) {
                entry.queued.triggers.merge(triggers.clone());
                self.requeue(entry.queued, now);
            }
        }
    }

    /// Retries the matching parked Pods when their backoff ends, and not earlier.
    pub(crate) fn retry_after_backoff(&mut self, now: Instant, predicate: impl Fn(&PodInfo) -> bool) {
        for uid in self.matching(&self.parked, |queued| predicate(&queued.pod)) {
            if let Some(entry) = self.take(&uid) {
                let key = self.time_key(&entry.queued, now);
                self.insert(entry.queued, Location::Errored(key));
            }
        }
    }

    fn matching(&self, pods: &BTreeMap<TimeKey, String>, predicate: impl Fn(&QueuedPod) -> bool) -> Vec<String> {
        let is_match = |uid: &&String| self.entries.get(*uid).is_some_and(|entry| predicate(&entry.queued));
        pods.values().filter(is_match).cloned().collect()
    }

    /// Frees the capacity that a burst of Pods has left.
    pub(crate) fn shrink(&mut self) {
        self.entries.shrink_to(2 * self.entries.len());
        self.in_flight.shrink_to_fit();
    }

    /// Whether [`Queue::pop`] would return a Pod now.
    pub(crate) fn has_next(&self, now: Instant) -> bool {
        !self.active.is_empty() || !self.backoff.is_empty() || self.next_due().is_some_and(|due| due <= now)
    }

    /// When the next backoff or parking timeout ends.
    pub(crate) fn next_due(&self) -> Option<Instant> {
        let first = |pods: &BTreeMap<TimeKey, String>| pods.keys().next().map(|(time, ..)| *time);
        let flush = first(&self.parked).map(|since| since + MAX_PARKED_TIME);
        [first(&self.backoff), first(&self.errored), flush].into_iter().flatten().min()
    }

    /// The number of active, backing-off, parked and gated Pods.
    pub(crate) fn counts(&self) -> [usize; 4] {
        let [active, backoff, parked] = [self.active.len(), self.backoff.len() + self.errored.len(), self.parked.len()];
        [active, backoff, parked, self.entries.len() - active - backoff - parked]
    }

    /// Activates the Pods whose backoff or parking timeout has ended.
    fn flush_due(&mut self, now: Instant) {
        let due_by = |pods: &BTreeMap<TimeKey, String>, time: Instant| -> Vec<String> {
            pods.range(..=(time, Reverse(i32::MIN), u64::MAX)).map(|(_, uid)| uid.clone()).collect()
        };
        let mut ready = due_by(&self.backoff, now);
        ready.extend(due_by(&self.errored, now));
        if let Some(cutoff) = now.checked_sub(MAX_PARKED_TIME) {
            ready.extend(due_by(&self.parked, cutoff));
        }
        for uid in ready {
            if let Some(mut entry) = self.take(&uid) {
                entry.queued.queued_at = now;
                self.activate(entry.queued);
            }
        }
    }

    /// The start of the window in which the backoff ends.
    fn time_key(&mut self, queued: &QueuedPod, now: Instant) -> TimeKey {
        let origin = *self.origin.get_or_insert(now);
        let due = queued.backoff_end().unwrap_or(now);
        let windows = due.saturating_duration_since(origin).as_secs() / BACKOFF_WINDOW.as_secs();
        (
            origin + BACKOFF_WINDOW * u32::try_from(windows).unwrap_or(u32::MAX),
            Reverse(queued.pod.priority()),
            self.next_sequence(),
        )
    }

    /// The latest version of a popped Pod, unless it was removed.
    fn finish_attempt(&mut self, mut queued: QueuedPod) -> Option<QueuedPod> {
        match self.in_flight.remove(queued.pod.uid()) {
            Some(InFlight::Removed) => return None,
            Some(InFlight::Changed(newer)) => queued.pod = newer,
            Some(InFlight::Unchanged) | None => {}
        }
        queued.reacted.record(&queued.triggers);
        queued.triggers = Triggers::default();
        Some(queued)
    }

    /// Activates a Pod now, or when its backoff ends.
    fn requeue(&mut self, mut queued: QueuedPod, now: Instant) {
        queued.queued_at = now;
        let key = self.time_key(&queued, now);
        if key.0 > now { self.insert(queued, Location::Backoff(key)) } else { self.enqueue(queued) }
    }

    fn enqueue(&mut self, queued: QueuedPod) {
        if queued.pod.is_gated() { self.insert(queued, Location::Gated) } else { self.activate(queued) }
    }

    fn activate(&mut self, queued: QueuedPod) {
        let key = (Reverse(queued.pod.priority()), queued.queued_at, self.next_sequence());
        self.insert(queued, Location::Active(key));
    }

    fn insert(&mut self, queued: QueuedPod, location: Location) {
        let uid = queued.pod.uid().to_owned();
        if let Location::Active(key) = location {
            self.active.insert(key, uid.clone());
        } else if let Some((pods, key)) = self.timed_queue(location) {
            pods.insert(key, uid.clone());
        }
        self.entries.insert(uid, Entry { queued, location });
    }

    fn take(&mut self, uid: &str) -> Option<Entry> {
        let entry = self.entries.remove(uid)?;
        if let Location::Active(key) = entry.location {
            self.active.remove(&key);
        } else if let Some((pods, key)) = self.timed_queue(entry.location) {
            pods.remove(&key);
        }
        Some(entry)
    }

    fn timed_queue(&mut self, location: Location) -> Option<(&mut BTreeMap<TimeKey, String>, TimeKey)> {
        match location {
            Location::Backoff(key) => Some((&mut self.backoff, key)),
            Location::Errored(key) => Some((&mut self.errored, key)),
            Location::Parked(key) => Some((&mut self.parked, key)),
            Location::Active(_) | Location::Gated => None,
        }
    }

    fn next_sequence(&mut self) -> u64 {
        self.sequence += 1;
        self.sequence
    }
}

#[cfg(test)]
mod tests;
