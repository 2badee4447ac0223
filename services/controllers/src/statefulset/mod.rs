//! StatefulSets: Pods with stable names and storage, started and updated in order.

mod identity;
mod plan;
mod pod_control;
mod retention;

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use k8s_openapi::api::apps::v1::{ControllerRevision, StatefulSet};
use k8s_openapi::api::core::v1::PodTemplateSpec;
use trireme_client::{
    Action, Clock, Controller, DeleteParams, Error, Object, ObjectKey, PostParams, ReconcileError, Reconciler, Store,
};
use trireme_machinery::codec::deep;

use crate::cluster::{Cluster, candidate_pods};
use crate::common::effects::{ignore_not_found, slow_start_batch_sizes};
use crate::common::history::{self, CurrentRevision};
use crate::common::requests::run_all;
use crate::common::waits::{self, Waits};
use crate::common::{adopt, owner, pods, revisions, selector};
use crate::slim::Pod;
use plan::{Observed, Step};
use pod_control::StatefulPodControl;

struct StatefulSets {
    pod_control: StatefulPodControl,
    sets: Store<StatefulSet>,
    pods: Store<Pod>,
    revisions: Store<ControllerRevision>,
    clock: Clock,
    waits: Waits,
}

pub(crate) fn controller(cluster: &Cluster) -> (Controller, Arc<dyn Reconciler>) {
    let (sets, pods, claims, revisions) =
        (cluster.stateful_sets(), cluster.pods(), cluster.claims(), cluster.revisions());
    let (sets_for_pod, sets_for_claim, sets_for_revision) = (sets.store(), sets.store(), sets.store());
    let selector = |set: &StatefulSet| selector::from_typed(&set.spec.selector);
    let controller = cluster
        .controller("statefulset")
        .watch(&sets, |set| vec![set.key()])
        .watch(&pods, move |pod| owner::affected_keys(pod, &sets_for_pod, selector))
        .watch(&revisions, move |revision| owner::affected_keys(revision, &sets_for_revision, selector))
        .depends_on(&claims, move |change| {
            let claim = change.object().key();
            sets_for_claim
                .in_namespace(&claim.namespace)
                .iter()
                .filter(|set| identity::is_claim_of(set, &claim.name))
                .map(|set| set.key())
                .collect()
        });
    let pod_control = StatefulPodControl {
        client: cluster.client.clone(),
        events: cluster.event_recorder("statefulset-controller"),
        claims: claims.store(),
    };
    (
        controller,
        Arc::new(StatefulSets {
            pod_control,
            sets: sets.store(),
            pods: pods.store(),
            revisions: revisions.store(),
            clock: cluster.clock.clone(),
            waits: Waits::new("statefulsets.apps"),
        }),
    )
}

#[async_trait::async_trait]
impl Reconciler for StatefulSets {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let Some(set) = self.sets.get(key) else {
            self.waits.forget(key);
            return Ok(Action::Done);
        };
        let waits = self.waits.of(key);
        let (pods, history) = (self.claim_pods(&set).await?, self.sync_history(&set).await?);
        let current_name = set.status.as_ref().and_then(|status| status.current_revision.as_ref());
        let current = history
            .old
            .iter()
            .find(|old| old.metadata.name.as_ref() == current_name)
            .map_or(&history.revision, |old| old);
        let observed = Observed {
            set: &set,
            pods: &pods,
            current_revision: &current.key().name,
            update: &history.revision.key().name,
            now: self.clock.now(),
        };

        waits.min_ready(pods.values().map(Arc::as_ref), observed.min_ready_seconds(), observed.now);

        // The status goes first: it records the current revision, which Pods below a partition are recreated from.
        let status = Some(observed.status());
        if status != set.status {
            let updated = StatefulSet { status, ..(*set).clone() };
            self.pod_control.client.namespaced(&key.namespace).update_status(&PostParams::default(), &updated).await?;
            if observed.is_complete() {
                waits::mark_complete();
            }
        }
        if !set.is_deleting() {
            let result = self.execute(&observed, current).await;
            waits.step(&result);
            result?;
            self.prune(&observed, &history.old).await?;
        }
        let delay =
            pods::next_available_time(pods.values().map(|pod| &**pod), observed.min_ready_seconds(), observed.now);
        Ok(delay.map_or(Action::Done, Action::RequeueAfter))
    }
}

impl StatefulSets {
    /// Adopts and releases Pods. Returns the owned ones by ordinal.
    async fn claim_pods(&self, set: &StatefulSet) -> Result<BTreeMap<i32, Arc<Pod>>, Error> {
        let ordinal = |pod: &Pod| identity::ordinal_of(set, &pod.key().name);
        let mut classified =
            owner::classify(set, &selector::from_typed(&set.spec.selector), candidate_pods(&self.pods, set));
        classified.adopt.retain(|pod| ordinal(pod).is_some());
        let owned = adopt::claim(&self.pod_control.client, set, classified).await?;
        Ok(owned.into_iter().filter_map(|pod| Some((ordinal(&pod)?, pod))).collect())
    }

    /// Adopts revisions, and stores the revision of the set's template.
    async fn sync_history(&self, set: &StatefulSet) -> Result<CurrentRevision, Error> {
        let client = &self.pod_control.client;
        let classified = owner::classify(
            set,
            &selector::from_typed(&set.spec.selector),
            self.revisions.in_namespace(&set.key().namespace),
        );
        let collisions = set.status.as_ref().and_then(|status| status.collision_count).unwrap_or(0);
        let mut history =
            history::current(set, &set.spec.template, Some(collisions), &adopt::claim(client, set, classified).await?);
        // Unlike a DaemonSet's, these revisions store their hash under a different label than the Pods do.
        let labels = history.revision.metadata.labels.get_or_insert_default();
        if let Some(hash) = labels.remove(history::HASH_LABEL) {
            labels.insert("controller.kubernetes.io/hash".to_owned(), hash);
        }
        let on_collision = || {
            let mut set = set.clone();
            set.status.get_or_insert_default().collision_count = Some(collisions + 1);
            set
        };
        if !set.is_deleting() {
            revisions::ensure_current(client, set, &history, on_collision).await?;
        }
        Ok(history)
    }

    async fn execute(&self, observed: &Observed<'_>, current: &ControllerRevision) -> Result<(), ReconcileError> {
        // A claim that is deleted on scale-down needs its owner before the Pod is deleted.
        for (ordinal, pod) in observed.pods {
            self.pod_control.repair(observed.set, *ordinal, pod).await?;
        }
        let mut steps = observed.steps().into_iter();
        for size in slow_start_batch_sizes(steps.len()) {
            let batch = steps.by_ref().take(size).map(|step| self.execute_step(step, observed, current));
            run_all(batch.collect()).await?;
        }
        Ok(())
    }

    async fn execute_step(
        &self,
        step: Step,
        observed: &Observed<'_>,
        current: &ControllerRevision,
    ) -> Result<(), ReconcileError> {
        let set = observed.set;
        match step {
            Step::Delete(ordinal) => self.pod_control.delete(set, &observed.pods[&ordinal]).await?,
            Step::Create(ordinal) => {
                let pod = match observed.uses_current_revision(ordinal) {
                    true => identity::pod(set, ordinal, &template_of(current)?, observed.current_revision),
                    false => identity::pod(set, ordinal, &set.spec.template, observed.update),
                };
                self.pod_control.create(set, ordinal, &pod).await?;
            }
        }
        Ok(())
    }

    /// Deletes the oldest unused revisions beyond the history limit.
    async fn prune(&self, observed: &Observed<'_>, old: &[Arc<ControllerRevision>]) -> Result<(), Error> {
        let mut live: HashSet<_> = observed.pods.values().map(|pod| history::hash_of(&pod.metadata)).collect();
        live.insert(observed.current_revision);
        let limit = usize::try_from(observed.set.spec.revision_history_limit.unwrap_or(10)).unwrap_or(usize::MAX);
        let expired: Vec<_> =
            old.iter().rev().filter(|revision| !live.contains(&*revision.key().name)).skip(limit).collect();
        let api = self.pod_control.client.namespaced::<ControllerRevision>(observed.set.key().namespace);
        for revision in expired {
            ignore_not_found(api.delete(&revision.key().name, &DeleteParams::uid(revision.uid())).await)?;
        }
        Ok(())
    }
}

fn template_of(revision: &ControllerRevision) -> Result<PodTemplateSpec, ReconcileError> {
    // Decoding from text reuses the decoder that is already compiled.
    let set = deep::text_deserializer(revision.data.0.to_string().as_bytes())
        .and_then(trireme_codecs::decode_text::<StatefulSet>);
    set.map(|set| set.spec.template)
        .map_err(|error| ReconcileError::other(format!("invalid ControllerRevision {}: {error}", revision.key())))
}
