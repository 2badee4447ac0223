//! HorizontalPodAutoscalers: setting a workload's replica count from its metrics.
//!
//! Each autoscaler is evaluated when its spec changes and then once per sync period. [`proposal`] turns each metric
//! into a count, [`plan`] combines them, and [`behavior`] limits the result using the recent history stored in
//! [`state`].

mod behavior;
mod config;
mod metrics_api;
mod plan;
mod proposal;
mod replicas;
mod state;
mod status;
mod target;

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use jiff::Timestamp;
use k8s_openapi::api::autoscaling::v2::{HorizontalPodAutoscaler, HorizontalPodAutoscalerStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use trireme_client::{
    Action, Change, Client, Clock, Controller, EventRecorder, EventType, Object, ObjectKey, PostParams, ReconcileError,
    Reconciler, Store, TypedResource as _, context,
};
use trireme_machinery::labels::Selector;
use trireme_service::actor::{self, Address, Limits};

use self::behavior::History;
pub(crate) use self::config::Config;
use self::metrics_api::MetricsApi;
use self::plan::Step;
use self::replicas::Workload;
use self::state::{AutoscalerState, ListSelectors, Load, Record, Save};
use self::status::Condition;
use self::target::Target;
use crate::cluster::Cluster;
use crate::common::conditions::non_zero;
use crate::common::label_index;
use crate::slim::Pod;

struct Autoscalers {
    client: Client,
    events: EventRecorder,
    autoscalers: Store<HorizontalPodAutoscaler>,
    pods: Store<Pod>,
    state: Address<AutoscalerState>,
    config: Config,
    clock: Clock,
}

pub(crate) fn controller(cluster: &Cluster) -> (Controller, Arc<dyn Reconciler>) {
    let autoscalers =
        cluster.sharded_informer::<HorizontalPodAutoscaler>(&HorizontalPodAutoscaler::resource(), |all| all);
    let (pods, config) = (cluster.pods(), cluster.config.autoscaler);
    // Autoscalers that select the same Pods must find each other.
    let controller = cluster.controller("horizontalpodautoscaler").shard_by_namespace();
    let controller = controller.skip_span_without_cause().reads(&pods).watch_changes(&autoscalers, |change| {
        match change {
            // Reacting to its own status would evaluate it in a loop.
            Change::Updated { old, new } if old.spec == new.spec => Vec::new(),
            change => vec![change.object().key()],
        }
    });
    let expiry = config.sync_period.saturating_mul(4).max(Duration::from_secs(600));
    let reconciler = Autoscalers {
        client: cluster.client.clone(),
        events: cluster.event_recorder("horizontal-pod-autoscaler"),
        autoscalers: autoscalers.store(),
        pods: pods.store(),
        state: actor::spawn("autoscaler memory", move || AutoscalerState::new(expiry), Limits::default()),
        config,
        clock: cluster.clock.clone(),
    };
    (controller, Arc::new(reconciler))
}

#[async_trait::async_trait]
impl Reconciler for Autoscalers {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let Some(autoscaler) = self.autoscalers.get(key) else { return Ok(Action::Done) };
        let old_status = autoscaler.status.clone().unwrap_or_default();
        let mut evaluation =
            Evaluation { shared: self, autoscaler: &autoscaler, status: old_status.clone(), now: self.clock.now() };
        let next = evaluation.run().await?;
        if evaluation.status != old_status {
            let updated = HorizontalPodAutoscaler { status: Some(evaluation.status), ..(*autoscaler).clone() };
            self.client.namespaced(&key.namespace).update_status(&PostParams::default(), &updated).await?;
        }
        Ok(Action::RequeueAfter(next))
    }
}

/// One evaluation of one autoscaler. A missing target or metric is reported in the status and is not an error, so that
/// it is retried after a sync period and not after a growing backoff.
struct Evaluation<'a> {
    shared: &'a Autoscalers,
    autoscaler: &'a HorizontalPodAutoscaler,
    status: HorizontalPodAutoscalerStatus,
    now: Timestamp,
}

impl Evaluation<'_> {
    /// Returns the time until the next evaluation.
    async fn run(&mut self) -> Result<Duration, ReconcileError> {
        let (key, spec, period) = (self.autoscaler.key(), &self.autoscaler.spec, self.shared.config.sync_period);
        let mut target = match Target::get(&self.shared.client, &key.namespace, &spec.scale_target_ref).await {
            Ok(target) => target,
            Err(error) => {
                self.warn("FailedGetScale", error.to_string());
                let message = format!("the HPA controller was unable to get the target's current scale: {error}");
                self.set_condition(Condition::able_to_scale(false, "FailedGetScale", message));
                return Ok(period);
            }
        };
        let message = "the HPA controller was able to get the target's current scale";
        self.set_condition(Condition::able_to_scale(true, "SucceededGetScale", message));
        let current = target.replicas();
        self.status.current_replicas = non_zero(current);
        self.status.observed_generation = self.autoscaler.metadata.generation;
        self.status.current_metrics = None;

        let mut record = self.load_record(&target).await?;
        let step = plan::next_step(spec, current, status::is_scaled_to_zero(&self.status));
        let desired = match step {
            Step::Disabled => {
                let message = "scaling is disabled since the replica count of the target is zero";
                self.set_condition(Condition::scaling_active(false, "ScalingDisabled", message));
                Some((0, String::new()))
            }
            Step::Clamp { replicas, reason } => Some((replicas, reason.to_owned())),
            Step::UseMetrics => self.compute_replicas(&target, &mut record).await?,
        };
        let mut next = period;
        match desired {
            Some((replicas, _)) if replicas == current => self.status.desired_replicas = current,
            Some((replicas, reason)) if self.rescale(&mut target, replicas, &reason).await => {
                record.history.record_change(self.now, current, replicas);
                // Clamping reads no metrics, so requeue soon; otherwise the status would show none for a whole period.
                if step != Step::UseMetrics {
                    next = period.min(Duration::from_millis(100));
                }
            }
            _ => {}
        }
        self.shared.state.send(Save(key, record)).await.map_err(ReconcileError::other)?;
        Ok(next)
    }

    async fn load_record(&self, target: &Target) -> Result<Record, ReconcileError> {
        let (uid, epoch) = (self.autoscaler.uid().to_owned(), context::current_fence().map(|fence| fence.epoch));
        // The history is discarded if the shard lease has changed hands, since another worker may have scaled
        // meanwhile.
        let stored = self.shared.state.send(Load(self.autoscaler.key())).await.map_err(ReconcileError::other)?;
        let history = match stored.filter(|stored| stored.uid == uid && stored.epoch == epoch) {
            Some(stored) => stored.history,
            None => History::starting_at(self.now, target.replicas()),
        };
        let selector = Selector::parse(target.selector()).ok().filter(|selector| !selector.is_empty());
        Ok(Record { uid, epoch, history, selector })
    }

    /// The desired replica count and the reason for it, or `None` if the metrics cannot be evaluated.
    async fn compute_replicas(
        &mut self,
        target: &Target,
        record: &mut Record,
    ) -> Result<Option<(i32, String)>, ReconcileError> {
        let Some(pods) = self.pods(target, record.selector.as_ref()).await? else { return Ok(None) };
        let (spec, config, current) = (&self.autoscaler.spec, self.shared.config, target.replicas());
        let tolerance = plan::tolerance(spec, config.tolerance);
        let workload = Workload {
            replicas: current,
            status_replicas: target.status_replicas(),
            pods,
            tolerance,
            config,
            now: self.now,
        };
        let api = MetricsApi {
            client: &self.shared.client,
            namespace: &self.autoscaler.key().namespace,
            pod_selector: target.selector(),
        };
        let results =
            join_all(spec.metrics.iter().flatten().map(|metric| proposal::propose(metric, &api, &workload))).await;

        let recommendation = plan::recommend(&results, current);
        recommendation.events.iter().for_each(|event| event.record(&self.shared.events, self.autoscaler));
        self.status.current_metrics = Some(recommendation.statuses);
        self.set_condition(recommendation.condition);
        let Some((recommended, reason)) = recommendation.replicas else { return Ok(None) };
        let decision = record.history.decide(spec, config.downscale_stabilization, (current, recommended), self.now);
        decision.conditions.into_iter().for_each(|condition| self.set_condition(condition));
        Ok(Some((decision.replicas, reason)))
    }

    /// The target's Pods, or `None` if the selector is missing or another autoscaler selects the same Pods.
    async fn pods(
        &mut self,
        target: &Target,
        selector: Option<&Selector>,
    ) -> Result<Option<Vec<Arc<Pod>>>, ReconcileError> {
        let key = self.autoscaler.key();
        let Some(selector) = selector else {
            self.warn("SelectorRequired", "selector is required");
            self.set_condition(Condition::scaling_active(
                false,
                "InvalidSelector",
                "the HPA target's scale is missing a selector",
            ));
            return Ok(None);
        };
        let pods = label_index::select(&self.shared.pods, &key.namespace, selector);

        let others = self.shared.state.send(ListSelectors(key.clone())).await.map_err(ReconcileError::other)?;
        let conflicting = others.into_iter().find(|(other, selector)| {
            self.shared.autoscalers.get(other).is_some()
                && pods.iter().any(|pod| selector.matches(&pod.metadata.labels))
        });
        let Some((conflicting, _)) = conflicting else { return Ok(Some(pods)) };
        let message = format!(
            "pods by selector {} are controlled by more than one HPA (e.g. [{key} {conflicting}])",
            target.selector()
        );
        self.warn("AmbiguousSelector", &message);
        self.set_condition(Condition::scaling_active(false, "AmbiguousSelector", message));
        Ok(None)
    }

    /// Returns whether the target now has the new count.
    async fn rescale(&mut self, target: &mut Target, replicas: i32, reason: &str) -> bool {
        let summary = format!("New size: {replicas}; reason: {reason}");
        if let Err(error) = target.resize(replicas).await {
            self.warn("FailedRescale", format!("{summary}; error: {error}"));
            let message = format!("the HPA controller was unable to update the target scale: {error}");
            self.set_condition(Condition::able_to_scale(false, "FailedUpdateScale", message));
            return false;
        }
        self.shared.events.event(self.autoscaler, EventType::Normal, "SuccessfulRescale", summary);
        let message = format!("the HPA controller was able to update the target scale to {replicas}");
        self.set_condition(Condition::able_to_scale(true, "SucceededRescale", message));
        self.set_condition(Condition::scaled_to_zero(replicas == 0));
        self.status.desired_replicas = replicas;
        self.status.last_scale_time = Some(Time(self.shared.clock.now_seconds()));
        true
    }

    fn set_condition(&mut self, condition: Condition) {
        condition.apply_to(&mut self.status, self.shared.clock.now_seconds());
    }

    fn warn(&self, reason: &str, message: impl Into<String>) {
        self.shared.events.event(self.autoscaler, EventType::Warning, reason, message);
    }
}
