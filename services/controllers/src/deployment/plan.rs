//! Plans one reconciliation of a Deployment. No I/O.

use std::cmp::Ordering;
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

/// The order in which a plan's writes are made.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Order {
    Create,
    ScaleUp,
    OtherUpdate,
    Delete,
}

/// Plans one reconciliation: the writes to the Deployment's ReplicaSets, and its new status.
///
/// The *new* set is the one with the Deployment's current template. All others are *old*.
pub(super) fn plan(observed: &Observed<'_>) -> Plan {
    let mut planner = Planner::new(observed);

    // A Deployment that is being deleted gets no new set, and none is scaled. Its status is still kept current.
    if planner.deployment.is_deleting() {
        planner.find_new_set();
        let status = planner.base_status();
        return planner.finish(status);
    }

    conditions::record_pause(&mut planner.deployment, observed.now);
    planner.find_new_set();

    let status = if is_paused(&planner.deployment) {
        // A pause stops the rollout of a new template, but neither scaling nor the cleanup of old sets.
        planner.scale();
        planner.prune_history();
        planner.base_status()
    } else if planner.was_scaled() {
        // A new number of replicas is applied first. A rollout continues in the next reconciliation.
        planner.scale();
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

    /// Looks for the set with the Deployment's current template, and brings the two in line with each other.
    fn find_new_set(&mut self) {
        // Releases up to 0.1.4 made a set for each notation of a quantity. The one that is in use has the exact template.
        self.new = self.sets.iter().position(|set| sets::has_same_template(&set.desired, &self.deployment));
        if self.new.is_none() {
            self.new = self.sets.iter().position(|set| sets::has_equivalent_template(&set.desired, &self.deployment));
        }
        let Some(at) = self.new else { return };

        // The new set must have the highest revision. After a rollback it is a former old set, which gets a new number.
        let next_revision = self.next_revision();
        let set = &mut self.sets[at].desired;
        sets::sync_annotations(set, &self.deployment, next_revision);

        // This field is not part of the template, so a change of it starts no rollout and is copied instead.
        let min_ready = self.deployment.spec.min_ready_seconds;
        if set.spec.min_ready_seconds.unwrap_or(0) != min_ready.unwrap_or(0) {
            set.spec.min_ready_seconds = min_ready;
        }

        // The Deployment shows that set's revision, and gets a Progressing condition if it has none.
        let name = set.metadata.name.clone().unwrap_or_default();
        let revision = set.metadata.annotations.as_ref().and_then(|all| all.get(sets::REVISION).cloned());
        self.set_revision(revision);
        conditions::record_found(&mut self.deployment, &name, self.observed.now);
    }

    /// Finds the set with the Deployment's current template, or plans to create it if there is none.
    pub(super) fn ensure_new_set(&mut self) {
        self.find_new_set();
        if self.new.is_some() {
            return;
        }

        // The set starts with as many replicas as the strategy allows beside the Pods of the old sets.
        let revision = self.next_revision();
        let mut set = sets::build(&self.deployment, revision);
        let replicas = new_set_replicas(&self.deployment, 0, self.max_existing_pods());
        set.spec.replicas = Some(replicas);

        // By these annotations, a later reconciliation can tell that the Deployment has been scaled.
        let desired = desired_replicas(&self.deployment);
        sets::record_size(&mut set, desired, desired + max_surge(&self.deployment));

        // The Deployment shows the set's revision, and names the set in its Progressing condition.
        let name = set.metadata.name.clone().unwrap_or_default();
        self.set_revision(Some(revision.to_string()));
        conditions::record_created(&mut self.deployment, &name, self.observed.now);

        // An empty set has not been scaled, so it gets no Event.
        let event = (replicas > 0).then(|| format!("Scaled up replica set {name} from 0 to {replicas}"));
        self.new = Some(self.sets.len());
        self.sets.push(WorkingSet { original: None, desired: set, event, delete: false });
    }

    /// The revision after the highest of the old sets.
    fn next_revision(&self) -> i64 {
        let old_sets = self.sets.iter().enumerate().filter(|(at, _)| Some(*at) != self.new);
        old_sets.filter_map(|(_, set)| sets::revision(&set.desired)).max().unwrap_or(0) + 1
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

    /// Plans a new number of replicas for the set at this index. Returns whether that is a change.
    pub(super) fn resize(&mut self, at: usize, replicas: i32) -> bool {
        if size(&self.sets[at].desired) == replicas {
            return false;
        }

        self.annotate_size(at);
        let working = &mut self.sets[at];
        working.desired.spec.replicas = Some(replicas);

        // A plan may resize a set twice. Its one Event describes the whole change, from the size that was observed.
        let from = working.original.as_ref().map_or(0, |original| size(original));
        let name = working.desired.metadata.name.as_deref().unwrap_or_default();
        working.event = match replicas.cmp(&from) {
            Ordering::Greater => Some(format!("Scaled up replica set {name} from {from} to {replicas}")),
            Ordering::Less => Some(format!("Scaled down replica set {name} from {from} to {replicas}")),
            Ordering::Equal => None,
        };
        true
    }

    /// Like [`Self::resize`], but updates the set's annotations even if its size stays the same.
    fn resize_and_annotate(&mut self, at: usize, replicas: i32) {
        if !self.resize(at, replicas) {
            self.annotate_size(at);
        }
    }

    /// Records the Deployment's replicas in a set's annotations, which [`Self::was_scaled`] compares later.
    fn annotate_size(&mut self, at: usize) {
        let desired = desired_replicas(&self.deployment);
        sets::record_size(&mut self.sets[at].desired, desired, desired + max_surge(&self.deployment));
    }

    /// Whether the Deployment has been scaled since its sets' annotations were written.
    fn was_scaled(&self) -> bool {
        let replicas = desired_replicas(&self.deployment);
        let active = self.sets.iter().map(|s| &s.desired).filter(|s| size(s) > 0);
        active.filter_map(|s| sets::annotated_count(s, sets::DESIRED_REPLICAS)).any(|desired| desired != replicas)
    }

    /// Brings the sets to the Deployment's number of replicas, without moving a rollout forward.
    fn scale(&mut self) {
        let desired = desired_replicas(&self.deployment);
        let active: Vec<usize> = (0..self.sets.len()).filter(|at| size(&self.sets[*at].desired) > 0).collect();

        // Outside a rollout, one set gets all replicas: the only one that has any, or else the newest.
        let only_set = match active.as_slice() {
            [] => self.new.or_else(|| self.old_sets().last().copied()),
            [only] => Some(*only),
            _ => None,
        };

        if let Some(at) = only_set {
            self.resize_and_annotate(at, desired);
        } else if self.is_saturated() {
            // The new set alone has all desired replicas available, so the old ones are no longer needed.
            for at in self.active_old_sets() {
                self.resize(at, 0);
            }
        } else if is_rolling(&self.deployment) {
            // In the middle of a rolling update each set keeps its share, so that scaling does not speed up a bad rollout.
            let sets: Vec<&ReplicaSet> = active.iter().map(|at| &self.sets[*at].desired).collect();
            for (at, replicas) in active.iter().zip(proportional_sizes(&self.deployment, &sets)) {
                self.resize_and_annotate(*at, replicas);
            }
        } else {
            // Recreate resizes the sets itself. It continues in the next reconciliation, once their annotations are current.
            for at in active {
                self.annotate_size(at);
            }
        }
    }

    /// Whether the new set has the Deployment's replicas, all of them available.
    fn is_saturated(&self) -> bool {
        let desired = desired_replicas(&self.deployment);
        self.new.is_some_and(|at| {
            let set = &self.sets[at].desired;
            size(set) == desired
                && sets::annotated_count(set, sets::DESIRED_REPLICAS) == Some(desired)
                && self.available_range(at).min == desired
        })
    }

    /// Plans to delete the old sets beyond `revisionHistoryLimit`, which are kept only for rollbacks.
    pub(super) fn prune_history(&mut self) {
        let limit = match self.deployment.spec.revision_history_limit {
            // The API defines the largest number as "keep all".
            None | Some(i32::MAX) => return,
            Some(limit) => usize::try_from(limit).unwrap_or(0),
        };

        // Sets that are being deleted already do not count. Of the others, those with the lowest revisions go.
        let mut old: Vec<usize> =
            self.old_sets().into_iter().filter(|at| !self.sets[*at].desired.is_deleting()).collect();
        old.sort_by_key(|at| sets::revision(&self.sets[*at].desired).unwrap_or(0));
        let surplus = old.len().saturating_sub(limit);

        for at in old.into_iter().take(surplus) {
            // A set stays while it has or wants Pods, or while its status is too old to show whether it has any.
            let set = &self.sets[at].desired;
            let status = set.status.clone().unwrap_or_default();
            let is_status_stale = set.metadata.generation.unwrap_or(0) > status.observed_generation.unwrap_or(0);
            let is_in_use = status.replicas != 0 || size(set) != 0 || is_status_stale;
            self.sets[at].delete = !is_in_use;
        }
    }

    fn base_status(&self) -> DeploymentStatus {
        conditions::base_status(&self.deployment, &self.all_sets(), self.new_set(), self.now())
    }

    /// Turns the differences between the planner's state and what was observed into a plan.
    fn finish(mut self, status: DeploymentStatus) -> Plan {
        let observed = self.observed.deployment;

        // The Deployment is written only if its status or its revision annotation changes, since the write triggers
        // another reconciliation.
        let is_changed = observed.status.as_ref().is_none_or(|old| comparable(old) != comparable(&status))
            || revision_annotation(observed) != revision_annotation(&self.deployment);

        // The timer is for the progress deadline, which does not run during a pause.
        let requeue_after =
            if is_paused(observed) { None } else { conditions::requeue_after(&self.deployment, &status, self.now()) };

        let mut writes = Vec::new();
        for WorkingSet { original, desired, event, delete } in self.sets {
            let set = Box::new(desired);
            match original {
                None => writes.push((Order::Create, Write::Create { set, event })),
                Some(_) if delete => writes.push((Order::Delete, Write::Delete(set))),
                Some(original) if *original == *set => {}
                Some(original) => {
                    let order = if size(&original) < size(&set) { Order::ScaleUp } else { Order::OtherUpdate };
                    writes.push((order, Write::Update { set, event }));
                }
            }
        }
        // Sets grow first, so that none has shrunk if a quota rejects that.
        writes.sort_by_key(|(order, _)| *order);

        self.deployment.status = Some(status);
        Plan {
            writes: writes.into_iter().map(|(_, write)| write).collect(),
            status: if is_changed { Some(Box::new(self.deployment)) } else { None },
            requeue_after,
        }
    }
}

fn revision_annotation(deployment: &Deployment) -> Option<&String> {
    deployment.metadata.annotations.as_ref()?.get(sets::REVISION)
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
