//! The scheduling queue.
//!
//! A Pod is *active* (ordered by priority, then by age), *backing off* after a failed attempt (from 1 s, doubling to at most
//! 10 s), *parked* (Kubernetes' unschedulable pool), or *gated*. A cluster event requeues the parked Pods that it may help,
//! and after five minutes a parked Pod is retried anyway. A requeued Pod that is still backing off is tried early when no
//! Pod is active, unless its last attempt ended in an error.
//!
//! The queue is pure: the time is an argument, and nothing here blocks.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use trireme_client::backoff::exponential;
use trireme_client::{Wakes, wake::Reacted};

use crate::model::PodInfo;

/// Pods whose backoff ends within the same window are ordered by priority.
const WINDOW: Duration = Duration::from_secs(1);
/// The initial backoff.
const INITIAL_BACKOFF: Duration = Duration::from_secs(1);
/// The maximum backoff.
const MAX_BACKOFF: Duration = Duration::from_secs(10);
/// A parked Pod is retried after this time even without an event.
const MAX_PARKED: Duration = Duration::from_secs(300);

/// A queued Pod.
#[derive(Debug, Clone)]
pub struct QueuedPod {
    /// Its latest version.
    pub pod: Arc<PodInfo>,
    /// The number of scheduling attempts.
    pub attempts: u32,
    /// When it was first queued.
    pub since: Instant,
    /// The trace contexts of the events that queued it.
    pub wakes: Wakes,
    /// The intents that earlier attempts have already been traced under.
    pub reacted: Reacted,
    /// The plugins that rejected it in the last attempt.
    plugins: BTreeSet<&'static str>,
    /// Consecutive failed attempts, which determine the backoff.
    failures: u32,
    last_attempt: Option<Instant>,
    queued: Instant,
}

/// The former name of [`QueuedPod`].
#[deprecated(note = "renamed to `QueuedPod`")]
pub type Waiting = QueuedPod;

type ActiveKey = (Reverse<i32>, Instant, u64);
/// A time, with priority and sequence number as tie-breakers.
type TimeKey = (Instant, Reverse<i32>, u64);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Location {
    Active(ActiveKey),
    Backoff(TimeKey),
    /// Backing off and never tried early: after an error, or after [`Queue::look_again`].
    Errored(TimeKey),
    Parked(TimeKey),
    Gated,
}

/// What has happened to a Pod since it was popped.
#[derive(Debug)]
enum SincePopped {
    Nothing,
    Changed(Arc<PodInfo>),
    /// It was deleted or bound, or is terminating, so it is not requeued.
    Gone,
}

#[derive(Debug)]
struct Entry {
    waiting: QueuedPod,
    location: Location,
}

/// The Pods that wait for a node.
#[derive(Debug, Default)]
pub struct Queue {
    entries: HashMap<String, Entry>,
    active: BTreeMap<ActiveKey, String>,
    /// Ordered by the end of their backoff.
    backoff: BTreeMap<TimeKey, String>,
    errored: BTreeMap<TimeKey, String>,
    /// Ordered by when they were parked.
    parked: BTreeMap<TimeKey, String>,
    /// Pods that were popped and are neither requeued nor done.
    in_flight: HashMap<String, SincePopped>,
    sequence: u64,
    /// The origin of the backoff windows.
    origin: Option<Instant>,
}

// === impl QueuedPod ===

impl QueuedPod {
    /// A newly queued Pod.
    pub fn new(pod: Arc<PodInfo>, wakes: Wakes, now: Instant) -> Self {
        Self {
            pod,
            attempts: 0,
            since: now,
            wakes,
            reacted: Reacted::default(),
            plugins: BTreeSet::new(),
            failures: 0,
            last_attempt: None,
            queued: now,
        }
    }

    /// When the backoff after its last attempt ends.
    fn backoff_end(&self) -> Option<Instant> {
        let wait = exponential(INITIAL_BACKOFF, MAX_BACKOFF, self.failures.checked_sub(1)?);
        Some(self.last_attempt? + wait)
    }
}

// === impl Queue ===

impl Queue {
    /// Adds or updates an unbound Pod. `helps` decides, from the plugins that rejected it, whether an update requeues it.
    pub fn set(
        &mut self,
        pod: Arc<PodInfo>,
        wakes: Wakes,
        now: Instant,
        helps: impl FnOnce(&BTreeSet<&'static str>, &Arc<PodInfo>, &Arc<PodInfo>) -> bool,
    ) {
        let uid = pod.uid().to_owned();
        if self.changed_in_flight(&pod) {
            return;
        }
        let Some(mut entry) = self.take(&uid) else {
            let waiting = QueuedPod::new(pod, wakes, now);
            self.put(waiting);
            return;
        };
        let old = std::mem::replace(&mut entry.waiting.pod, pod);
        let new = entry.waiting.pod.clone();
        match entry.location {
            Location::Gated => {
                entry.waiting.wakes = wakes;
                entry.waiting.queued = now;
                self.put(entry.waiting);
            }
            Location::Parked(_) if helps(&entry.waiting.plugins, &old, &new) => {
                entry.waiting.wakes.merge(wakes);
                self.wake(entry.waiting, now);
            }
            location => {
                if matches!(location, Location::Active(_)) {
                    entry.waiting.wakes.merge(wakes);
                }
                self.insert(entry.waiting, location);
            }
        }
    }

    /// Records a new version of a popped Pod, to be used if it is requeued. Returns false if the Pod is not in flight.
    pub fn changed_in_flight(&mut self, pod: &Arc<PodInfo>) -> bool {
        let Some(since_popped) = self.in_flight.get_mut(pod.uid()) else { return false };
        *since_popped = SincePopped::Changed(pod.clone());
        true
    }

    /// Removes a Pod that was deleted or bound, or is terminating. If it is in flight, it will not be requeued.
    pub fn remove(&mut self, uid: &str) {
        self.take(uid);
        if let Some(since_popped) = self.in_flight.get_mut(uid) {
            *since_popped = SincePopped::Gone;
        }
    }

    /// Takes the next Pod. The caller must follow up with [`Queue::failed`], [`Queue::errored`] or [`Queue::done`].
    pub fn pop(&mut self, now: Instant) -> Option<QueuedPod> {
        self.release(now);
        let uid = self.active.values().next().or_else(|| self.backoff.values().next())?.clone();
        let mut waiting = self.take(&uid)?.waiting;
        waiting.attempts += 1;
        waiting.last_attempt = Some(now);
        self.in_flight.insert(uid, SincePopped::Nothing);
        Some(waiting)
    }

    /// Parks an unschedulable Pod until an event helps one of the plugins that rejected it.
    pub fn failed(&mut self, waiting: QueuedPod, plugins: BTreeSet<&'static str>, now: Instant) {
        let Some(mut waiting) = self.finish_attempt(waiting) else { return };
        waiting.failures += 1;
        waiting.plugins = plugins;
        if waiting.pod.is_gated() {
            self.put(waiting);
        } else {
            let key = (now, Reverse(waiting.pod.priority()), self.next_sequence());
            self.insert(waiting, Location::Parked(key));
        }
    }

    /// Requeues a Pod with backoff after an error. Returns its latest version, or `None` if it was removed.
    pub fn errored(&mut self, waiting: QueuedPod, now: Instant) -> Option<Arc<PodInfo>> {
        let mut waiting = self.finish_attempt(waiting)?;
        waiting.failures += 1;
        waiting.plugins.clear();
        let pod = waiting.pod.clone();
        let key = self.time_key(&waiting, now);
        self.insert(waiting, Location::Errored(key));
        Some(pod)
    }

    /// Finishes a popped Pod without requeueing it.
    pub fn done(&mut self, uid: &str) {
        self.in_flight.remove(uid);
    }

    /// Requeues the unschedulable Pods that an event may help.
    pub fn happened(&mut self, wakes: &Wakes, now: Instant, helps: impl Fn(&BTreeSet<&'static str>, &PodInfo) -> bool) {
        let is_helped = |waiting: &QueuedPod| helps(&waiting.plugins, &waiting.pod);
        let mut helped = self.matching(&self.parked, is_helped);
        // After an error, no plugin has rejected the Pod, so no hint applies.
        helped.extend(self.matching(&self.errored, |waiting| !waiting.plugins.is_empty() && is_helped(waiting)));
        for uid in helped {
            if let Some(mut entry) = self.take(&uid) {
                entry.waiting.wakes.merge(wakes.clone());
                self.wake(entry.waiting, now);
            }
        }
    }

    /// Retries the matching parked Pods when their backoff ends, and not earlier.
    pub fn look_again(&mut self, now: Instant, applies: impl Fn(&PodInfo) -> bool) {
        for uid in self.matching(&self.parked, |waiting| applies(&waiting.pod)) {
            if let Some(entry) = self.take(&uid) {
                let key = self.time_key(&entry.waiting, now);
                self.insert(entry.waiting, Location::Errored(key));
            }
        }
    }

    fn matching(&self, pods: &BTreeMap<TimeKey, String>, choose: impl Fn(&QueuedPod) -> bool) -> Vec<String> {
        let is_chosen = |uid: &&String| self.entries.get(*uid).is_some_and(|entry| choose(&entry.waiting));
        pods.values().filter(is_chosen).cloned().collect()
    }

    /// Frees the capacity that a burst of Pods has left.
    pub(crate) fn shrink(&mut self) {
        self.entries.shrink_to(2 * self.entries.len());
        self.in_flight.shrink_to_fit();
    }

    /// Whether [`Queue::pop`] has a pod now.
    pub fn has_next(&self, now: Instant) -> bool {
        !self.active.is_empty() || !self.backoff.is_empty() || self.next_due().is_some_and(|due| due <= now)
    }

    /// When the next backoff or parking timeout ends.
    pub fn next_due(&self) -> Option<Instant> {
        let first = |pods: &BTreeMap<TimeKey, String>| pods.keys().next().map(|(time, ..)| *time);
        let flush = first(&self.parked).map(|since| since + MAX_PARKED);
        [first(&self.backoff), first(&self.errored), flush].into_iter().flatten().min()
    }

    /// The number of active, backing-off, parked and gated Pods.
    pub fn counts(&self) -> [usize; 4] {
        let [active, backoff, parked] = [self.active.len(), self.backoff.len() + self.errored.len(), self.parked.len()];
        [active, backoff, parked, self.entries.len() - active - backoff - parked]
    }

    /// Moves on the Pods whose backoff or parking timeout has ended.
    fn release(&mut self, now: Instant) {
        let until = |pods: &BTreeMap<TimeKey, String>, time: Instant| -> Vec<String> {
            pods.range(..=(time, Reverse(i32::MIN), u64::MAX)).map(|(_, uid)| uid.clone()).collect()
        };
        let mut ready = until(&self.backoff, now);
        ready.extend(until(&self.errored, now));
        if let Some(cutoff) = now.checked_sub(MAX_PARKED) {
            ready.extend(until(&self.parked, cutoff));
        }
        for uid in ready {
            if let Some(mut entry) = self.take(&uid) {
                entry.waiting.queued = now;
                self.activate(entry.waiting);
            }
        }
    }

    /// The start of the window in which the backoff ends.
    fn time_key(&mut self, waiting: &QueuedPod, now: Instant) -> TimeKey {
        let origin = *self.origin.get_or_insert(now);
        let due = waiting.backoff_end().unwrap_or(now);
        let windows = due.saturating_duration_since(origin).as_secs() / WINDOW.as_secs();
        (
            origin + WINDOW * u32::try_from(windows).unwrap_or(u32::MAX),
            Reverse(waiting.pod.priority()),
            self.next_sequence(),
        )
    }

    /// The latest version of a popped Pod, unless it was removed.
    fn finish_attempt(&mut self, mut waiting: QueuedPod) -> Option<QueuedPod> {
        match self.in_flight.remove(waiting.pod.uid()) {
            Some(SincePopped::Gone) => return None,
            Some(SincePopped::Changed(newer)) => waiting.pod = newer,
            Some(SincePopped::Nothing) | None => {}
        }
        waiting.reacted.note(&waiting.wakes);
        waiting.wakes = Wakes::default();
        Some(waiting)
    }

    /// Activates a Pod now, or when its backoff ends.
    fn wake(&mut self, mut waiting: QueuedPod, now: Instant) {
        waiting.queued = now;
        let key = self.time_key(&waiting, now);
        if key.0 > now { self.insert(waiting, Location::Backoff(key)) } else { self.put(waiting) }
    }

    fn put(&mut self, waiting: QueuedPod) {
        if waiting.pod.is_gated() { self.insert(waiting, Location::Gated) } else { self.activate(waiting) }
    }

    fn activate(&mut self, waiting: QueuedPod) {
        let key = (Reverse(waiting.pod.priority()), waiting.queued, self.next_sequence());
        self.insert(waiting, Location::Active(key));
    }

    fn insert(&mut self, waiting: QueuedPod, location: Location) {
        let uid = waiting.pod.uid().to_owned();
        if let Location::Active(key) = location {
            self.active.insert(key, uid.clone());
        } else if let Some((pods, key)) = self.timed(location) {
            pods.insert(key, uid.clone());
        }
        self.entries.insert(uid, Entry { waiting, location });
    }

    fn take(&mut self, uid: &str) -> Option<Entry> {
        let entry = self.entries.remove(uid)?;
        if let Location::Active(key) = entry.location {
            self.active.remove(&key);
        } else if let Some((pods, key)) = self.timed(entry.location) {
            pods.remove(&key);
        }
        Some(entry)
    }

    fn timed(&mut self, location: Location) -> Option<(&mut BTreeMap<TimeKey, String>, TimeKey)> {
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
