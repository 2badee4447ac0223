//! Plans one reconciliation of a Deployment. No I/O.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{Deployment, DeploymentStatus, ReplicaSet};
use trireme_client::Object;

use super::scale::{desired_replicas, is_rolling, max_surge, new_set_replicas, proportional_sizes};
use super::sets::{self, size};
use super::{conditions, rollout};

/// The planner's input.
#[derive(Debug)]
pub(super) struct Observed<'a> {
    pub(super) deployment: &'a Deployment,
    /// Its ReplicaSets.
    pub(super) sets: &'a [Arc<ReplicaSet>],
    /// The UIDs of the sets that have running Pods.
    pub(super) running: BTreeSet<String>,
    /// In whole seconds.
    pub(super) now: Timestamp,
}

/// A write to a ReplicaSet, and the event for its success.
#[derive(Debug, Clone)]
pub(super) enum Write {
    Create { set: Box<ReplicaSet>, event: Option<String> },
    Update { set: Box<ReplicaSet>, event: Option<String> },
    Delete(Box<ReplicaSet>),
}

/// The writes to make.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) writes: Vec<Write>,
    /// The Deployment with its new status (and revision annotation), if that changes.
    pub(super) status: Option<Box<Deployment>>,
    /// When to reconcile again without a change.
    pub(super) requeue_after: Option<Duration>,
}

/// The state of the Deployment and its sets while a plan is built.
pub(super) struct Planner<'a> {
    pub(super) observed: &'a Observed<'a>,
    pub(super) deployment: Deployment,
    pub(super) sets: Vec<WorkingSet>,
    /// The index of the current template's set.
    pub(super) new: Option<usize>,
}

/// A ReplicaSet and its planned change.
pub(super) struct WorkingSet {
    original: Option<Arc<ReplicaSet>>,
    pub(super) desired: ReplicaSet,
    event: Option<String>,
    delete: bool,
}

/// Plans a reconciliation.
pub(super) fn plan(observed: &Observed<'_>) -> Plan {
    let mut planner = Planner::new(observed);
    if planner.deployment.is_deleting() {
        planner.find_new_set(false);
        let status = planner.base_status();
        return planner.finish(status);
    }
    conditions::record_pause(&mut planner.deployment, observed.now);
    let paused = planner.deployment.spec.paused.unwrap_or(false);
    planner.find_new_set(false);
    let status = if paused || planner.was_scaled() {
        planner.scale();
        if paused {
            planner.prune_history();
        }
        planner.base_status()
    } else if is_rolling(&planner.deployment) {
        rollout::rolling(&mut planner)
    } else {
        rollout::recreate(&mut planner)
    };
    planner.finish(status)
}

impl<'a> Planner<'a> {
    fn new(observed: &'a Observed<'a>) -> Self {
        let mut sets: Vec<WorkingSet> = observed
            .sets
            .iter()
            .map(|set| WorkingSet { original: Some(set.clone()), desired: (**set).clone(), event: None, delete: false })
            .collect();
        sets.sort_by(|a, b| sets::by_age(&a.desired, &b.desired));
        Self { observed, deployment: observed.deployment.clone(), sets, new: None }
    }

    pub(super) fn now(&self) -> Timestamp {
        self.observed.now
    }

    /// Finds the current template's set and updates its annotations. If it is missing and `create` is set, builds it.
    pub(super) fn find_new_set(&mut self, create: bool) {
        let new = self.sets.iter().position(|s| sets::has_same_template(&s.desired, &self.deployment));
        let old_sets = self.sets.iter().enumerate().filter(|(at, _)| Some(*at) != new).map(|(_, s)| &s.desired);
        let revision = old_sets.filter_map(sets::revision).max().unwrap_or(0) + 1;
        let (now, min_ready) = (self.now(), self.deployment.spec.min_ready_seconds);
        match new {
            Some(at) => {
                let set = &mut self.sets[at].desired;
                sets::sync_annotations(set, &self.deployment, revision);
                if set.spec.min_ready_seconds.unwrap_or(0) != min_ready.unwrap_or(0) {
                    set.spec.min_ready_seconds = min_ready;
                }
                let name = set.metadata.name.clone().unwrap_or_default();
                let revision = set.metadata.annotations.as_ref().and_then(|a| a.get(sets::REVISION).cloned());
                self.set_revision(revision);
                conditions::record_found(&mut self.deployment, &name, now);
                self.new = Some(at);
            }
            None if create => {
                let mut set = sets::build(&self.deployment, revision);
                let replicas = new_set_replicas(&self.deployment, 0, self.max_existing_pods());
                set.spec.replicas = Some(replicas);
                sets::record_size(
                    &mut set,
                    desired_replicas(&self.deployment),
                    desired_replicas(&self.deployment) + max_surge(&self.deployment),
                );
                let name = set.metadata.name.clone().unwrap_or_default();
                let event = (replicas > 0).then(|| format!("Scaled up replica set {name} from 0 to {replicas}"));
                self.set_revision(Some(revision.to_string()));
                conditions::record_created(&mut self.deployment, &name, now);
                self.sets.push(WorkingSet { original: None, desired: set, event, delete: false });
                self.new = Some(self.sets.len() - 1);
            }
            None => self.new = None,
        }
    }

    fn set_revision(&mut self, revision: Option<String>) {
        if let Some(revision) = revision {
            self.deployment.metadata.annotations.get_or_insert_default().insert(sets::REVISION.to_owned(), revision);
        }
    }

    pub(super) fn new_set(&self) -> Option<&ReplicaSet> {
        self.new.map(|at| &self.sets[at].desired)
    }

    /// Indexes of the other sets, oldest first.
    pub(super) fn old_sets(&self) -> Vec<usize> {
        (0..self.sets.len()).filter(|at| Some(*at) != self.new).collect()
    }

    /// The indexes of the other sets that have replicas, oldest first.
    pub(super) fn active_old_sets(&self) -> Vec<usize> {
        self.old_sets().into_iter().filter(|at| size(&self.sets[*at].desired) > 0).collect()
    }

    /// The desired replicas of all sets.
    pub(super) fn total_replicas(&self) -> i32 {
        self.sets.iter().map(|s| size(&s.desired)).sum()
    }

    pub(super) fn all_sets(&self) -> Vec<&ReplicaSet> {
        self.sets.iter().map(|s| &s.desired).collect()
    }

    /// Sets a set's replicas. Returns whether they changed.
    pub(super) fn resize(&mut self, at: usize, replicas: i32, always_annotate: bool) -> bool {
        let current = size(&self.sets[at].desired);
        if current == replicas && !always_annotate {
            return false;
        }
        let (desired, max_replicas) =
            (desired_replicas(&self.deployment), desired_replicas(&self.deployment) + max_surge(&self.deployment));
        let working = &mut self.sets[at];
        sets::record_size(&mut working.desired, desired, max_replicas);
        if current == replicas {
            return false;
        }
        working.desired.spec.replicas = Some(replicas);
        // Two steps in one reconciliation yield one event.
        let from = working.original.as_ref().map_or(0, |b| size(b));
        let name = working.desired.metadata.name.as_deref().unwrap_or_default();
        let direction = if from < replicas { "up" } else { "down" };
        working.event =
            (from != replicas).then(|| format!("Scaled {direction} replica set {name} from {from} to {replicas}"));
        true
    }

    /// Whether the Deployment has been scaled since its sets' annotations were written.
    fn was_scaled(&self) -> bool {
        let replicas = desired_replicas(&self.deployment);
        let active = self.sets.iter().map(|s| &s.desired).filter(|s| size(s) > 0);
        active.filter_map(|s| sets::annotated_count(s, sets::DESIRED_REPLICAS)).any(|desired| desired != replicas)
    }

    /// Scales without rolling out: the only active set, or all of them proportionally.
    fn scale(&mut self) {
        let desired = desired_replicas(&self.deployment);
        let active: Vec<usize> = (0..self.sets.len()).filter(|at| size(&self.sets[*at].desired) > 0).collect();
        let active_or_latest = match active.as_slice() {
            [] => self.new.or_else(|| self.old_sets().last().copied()),
            [only] => Some(*only),
            _ => None,
        };
        if let Some(at) = active_or_latest {
            self.resize(at, desired, true);
        } else if self.is_saturated() {
            for at in self.active_old_sets() {
                self.resize(at, 0, false);
            }
        } else if is_rolling(&self.deployment) {
            let sets: Vec<&ReplicaSet> = active.iter().map(|at| &self.sets[*at].desired).collect();
            for (at, replicas) in active.iter().zip(proportional_sizes(&self.deployment, &sets)) {
                self.resize(*at, replicas, true);
            }
        } else {
            // The strategy continues in the next reconciliation, once their annotations are current.
            for at in active {
                self.resize(at, size(&self.sets[at].desired), true);
            }
        }
    }

    fn is_saturated(&self) -> bool {
        let desired = desired_replicas(&self.deployment);
        self.new.is_some_and(|at| {
            let set = &self.sets[at].desired;
            size(set) == desired
                && sets::annotated_count(set, sets::DESIRED_REPLICAS) == Some(desired)
                && self.available_range(at).min == desired
        })
    }

    /// Deletes the oldest empty sets beyond the history limit.
    pub(super) fn prune_history(&mut self) {
        let Some(limit) = self.deployment.spec.revision_history_limit.filter(|l| *l != i32::MAX) else { return };
        let mut old: Vec<usize> =
            self.old_sets().into_iter().filter(|at| !self.sets[*at].desired.is_deleting()).collect();
        let surplus = old.len().saturating_sub(usize::try_from(limit).unwrap_or(0));
        let revision = |at: &usize| sets::revision(&self.sets[*at].desired).unwrap_or(0);
        old.sort_by_key(revision);
        for at in old.into_iter().take(surplus) {
            let set = &self.sets[at].desired;
            let status = set.status.clone().unwrap_or_default();
            let is_in_use = status.replicas != 0
                || size(set) != 0
                || set.metadata.generation.unwrap_or(0) > status.observed_generation.unwrap_or(0);
            self.sets[at].delete = !is_in_use;
        }
    }

    fn base_status(&self) -> DeploymentStatus {
        conditions::base_status(&self.deployment, &self.all_sets(), self.new_set(), self.now())
    }

    fn finish(mut self, status: DeploymentStatus) -> Plan {
        let deployment = self.observed.deployment;
        let revision = |d: &Deployment| d.metadata.annotations.as_ref().and_then(|a| a.get(sets::REVISION).cloned());
        let changed = deployment.status.as_ref().is_none_or(|old| comparable(old) != comparable(&status))
            || revision(deployment) != revision(&self.deployment);
        let requeue_after = conditions::requeue_after(&self.deployment, &status, self.now());
        let mut writes = Vec::new();
        for working in self.sets {
            let set = Box::new(working.desired);
            // Scale up first, so that nothing has been scaled down if a quota rejects that.
            match working.original {
                Some(_) if working.delete => writes.push((3, Write::Delete(set))),
                None => writes.push((0, Write::Create { set, event: working.event })),
                Some(original) if *original != *set => {
                    let rank = if size(&original) < size(&set) { 1 } else { 2 };
                    writes.push((rank, Write::Update { set, event: working.event }));
                }
                Some(_) => {}
            }
        }
        writes.sort_by_key(|(rank, _)| *rank);
        let writes = writes.into_iter().map(|(_, write)| write).collect();
        self.deployment.status = Some(status);
        Plan {
            writes,
            status: changed.then(|| Box::new(self.deployment)),
            requeue_after: requeue_after.filter(|_| !is_paused(deployment)),
        }
    }
}

fn is_paused(deployment: &Deployment) -> bool {
    deployment.spec.paused.unwrap_or(false)
}

/// A status in which zero and absent are equal.
fn comparable(status: &DeploymentStatus) -> DeploymentStatus {
    let zero = |count: Option<i32>| Some(count.unwrap_or(0));
    DeploymentStatus {
        replicas: zero(status.replicas),
        updated_replicas: zero(status.updated_replicas),
        ready_replicas: zero(status.ready_replicas),
        available_replicas: zero(status.available_replicas),
        unavailable_replicas: zero(status.unavailable_replicas),
        terminating_replicas: status.terminating_replicas,
        collision_count: status.collision_count,
        observed_generation: status.observed_generation,
        conditions: Some(status.conditions.clone().unwrap_or_default()),
    }
}
