//! Carries out a ClockAdvance as a discrete-event simulation: waits until the cluster has no work left, moves the clock
//! to the next deadline, and repeats. The API server and the simulated kubelet follow the offset in its status.

use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};
use trireme_client::clock::Delays;
use trireme_client::{ApiResource, DynObject, Error, Informer, ObjectKey, Patch, PatchParams};
use trireme_testing::{CLOCK_ADVANCES, ClockStatus, GROUP, LAST, Timer, simulation};

use crate::cluster::Cluster;
use crate::slim::Pod;

/// Timestamps have this precision, so shorter steps would repeat the same work.
const MIN_STEP: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// How long a step waits for the scheduler and the kubelet, which may not be running.
const POD_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a step waits for a cluster that never comes to rest.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_millis(200);
const MAX_TIMERS_PER_CONTROLLER: usize = 50;

/// How the clock treats a controller's delays.
pub(crate) fn delays(controller: &str) -> Delays {
    match controller {
        "cronjob"
        | "job"
        | "ttl-after-finished"
        | "deployment"
        | "replicaset"
        | "replicationcontroller"
        | "statefulset"
        | "taint-eviction"
        | "device-taint-eviction"
        | "stale-disruption"
        | "token-cleaner"
        | "certificatesigningrequest-cleaner" => Delays::Deadlines,
        "node-lifecycle" | "pod-readiness" | "daemonset" => Delays::Polling,
        _ => Delays::Background,
    }
}

/// Whether a node would have sent heartbeats during skipped time.
pub(crate) fn is_beating(node: &Node) -> bool {
    simulation::is_simulated(node.metadata.labels.as_ref())
        && simulation::behavior(node.metadata.annotations.as_ref()) != Some(simulation::SILENT)
}

/// Runs until dropped.
pub(crate) async fn run(cluster: Cluster) {
    let resource = ApiResource {
        group: GROUP.into(),
        version: "v1".into(),
        kind: "ClockAdvance".into(),
        plural: CLOCK_ADVANCES.into(),
        namespaced: false,
    };
    let advances = Informer::<DynObject>::dynamic(&cluster.client, &resource).start(&cluster.tasks);
    let stepper = Stepper { pods: cluster.pods(), nodes: cluster.nodes(), cluster, advances };
    stepper.advances.synced().await;
    loop {
        stepper.cluster.clock.set_offset(stepper.status().offset());
        let is_requested = |advance: Option<&DynObject>| {
            advance.map(|it| ClockStatus::of(it.value())).is_some_and(|it| it.settled_millis < it.target_millis)
        };
        stepper.advances.until(&ObjectKey::cluster(LAST), is_requested).await;
        if let Err(error) = stepper.advance().await {
            tracing::warn!(%error, "failed to advance the clock; retrying");
            sleep(RETRY_DELAY).await;
        }
        stepper.advances.refresh().await;
    }
}

struct Stepper {
    cluster: Cluster,
    advances: Informer<DynObject>,
    pods: Informer<Pod>,
    nodes: Informer<Node>,
}

impl Stepper {
    fn status(&self) -> ClockStatus {
        self.advances.store().find("", LAST).map(|advance| ClockStatus::of(advance.value())).unwrap_or_default()
    }

    async fn advance(&self) -> Result<(), Error> {
        let clock = &self.cluster.clock;
        let target = self.status().target_millis;
        let mut pod_timeout = POD_TIMEOUT;
        loop {
            let deadline = self.settle(&mut pod_timeout).await;
            let step = deadline.map_or(Duration::MAX, |at| (at - clock.monotonic()).max(MIN_STEP));
            let current = millis(clock.offset());
            if current >= target {
                let is_busy = timeout(SETTLE_TIMEOUT, self.settle_all(&mut pod_timeout)).await.is_err();
                let timers = self.timers().await;
                return self.report(json!({"settledMillis": target, "busy": is_busy, "timers": timers})).await;
            }
            let next = current.saturating_add(millis(step)).saturating_add(1).min(target);
            self.report(json!({"offsetMillis": next})).await?;
            clock.set_offset(Duration::from_millis(next));
        }
    }

    /// Waits until nothing is written during a round in which all controllers are idle. Returns the next deadline.
    async fn settle(&self, pod_timeout: &mut Duration) -> Option<Instant> {
        let started = Instant::now();
        let mut before = self.pods.refresh().await;
        loop {
            let activity = self.cluster.clock.activity().await;
            let after = self.pods.refresh().await;
            let awaits_pods = self.pods.store().list().iter().any(|pod| self.is_about_to_change(pod));
            if awaits_pods && !activity.is_busy && started.elapsed() > *pod_timeout {
                // That Pod would delay every later step too.
                *pod_timeout = POD_TIMEOUT / 100;
            }
            let is_busy = activity.is_busy || after != before || (awaits_pods && started.elapsed() <= *pod_timeout);
            if !is_busy || started.elapsed() > SETTLE_TIMEOUT {
                return activity.next_deadline;
            }
            before = after;
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Like [`Self::settle`], but also waits for the controllers in the background.
    async fn settle_all(&self, pod_timeout: &mut Duration) {
        loop {
            let before = self.pods.refresh().await;
            if !self.cluster.clock.is_any_busy().await && self.pods.refresh().await == before {
                return;
            }
            sleep(POLL_INTERVAL).await;
            self.settle(pod_timeout).await;
        }
    }

    async fn timers(&self) -> Vec<Timer> {
        let clock = &self.cluster.clock;
        let all = clock.timers(MAX_TIMERS_PER_CONTROLLER).await;
        let mut timers = Vec::from_iter(all.into_iter().map(|timer| {
            let due = clock.now().saturating_add(timer.due - clock.monotonic()).unwrap_or(jiff::Timestamp::MAX);
            Timer { controller: timer.controller.to_owned(), object: timer.key.to_string(), due }
        }));
        timers.sort_by_key(|timer| timer.due);
        timers
    }

    /// Whether the scheduler or the simulated kubelet has yet to handle a Pod.
    fn is_about_to_change(&self, pod: &Pod) -> bool {
        let conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
        let has = |kind: &str| conditions.clone().any(|condition| condition.type_ == kind);
        let Some(node) = pod.spec.as_ref().and_then(|spec| spec.node_name.as_ref()) else {
            return !has("PodScheduled") && !self.nodes.store().is_empty();
        };
        let is_stopping = pod.metadata.deletion_grace_period_seconds.is_some_and(|seconds| seconds > 0);
        (is_stopping || !has("Ready")) && self.nodes.store().find("", node).is_some_and(|node| is_beating(&node))
    }

    async fn report(&self, status: Value) -> Result<(), Error> {
        let advances = self.cluster.client.dynamic(self.advances.resource(), "");
        advances.patch_status(LAST, &PatchParams::default(), &Patch::Merge(json!({"status": status}))).await.map(drop)
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
