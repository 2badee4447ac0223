//! The tasks that run probes periodically.

use super::{Check, Failure, Kind, Observation, Observer, Outcome, Results};
use crate::api::Events;
use crate::cri::Cri;
use crate::cri::state::{PodState, Stage};
use crate::model::view;
use async_trait::async_trait;
use futures::FutureExt as _;
use k8s_openapi::api::core::v1::{Container, Pod, Probe};
use k8s_openapi::jiff::Timestamp;
use std::collections::HashMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;
use trireme_service::tasks;

/// How many times a probe that cannot be run is attempted in one period.
const MAX_ATTEMPTS: usize = 3;
/// The delay before probing resumes after a panic.
const RESTART_DELAY: Duration = Duration::from_secs(1);
/// Upstream's kubelet probes an unready container at each sync of its Pod, so a few times just after it starts.
const EARLY_PROBES: u32 = 4;
const EARLY_PROBE_INTERVAL: Duration = Duration::from_millis(500);

/// Called with each result that has reached its threshold.
pub(crate) type OutcomeCallback = Arc<dyn Fn(Outcome) + Send + Sync>;

/// The probe tasks of one Pod. Dropping it cancels them.
#[derive(Default)]
pub(crate) struct Watchers {
    tasks: HashMap<(String, Kind), JoinHandle<()>>,
    observer: Option<Observer>,
}

impl Watchers {
    pub(crate) fn with_observer(observer: Observer) -> Self {
        Self { tasks: HashMap::new(), observer: Some(observer) }
    }

    /// Starts the tasks of running containers and cancels the others. A terminating Pod has only readiness probes.
    pub(crate) fn adjust(
        &mut self,
        pod: &Arc<Pod>,
        state: &PodState,
        results: &Results,
        stopping: bool,
        cri: &Cri,
        events: &Arc<dyn Events>,
        report: &OutcomeCallback,
    ) {
        let mut desired = HashMap::new();
        for (container, run) in running_containers(pod, state) {
            let started = container.startup_probe.is_none() || results.startup(&run.id) == Some(true);
            let mut add = |kind, probe: &Option<Probe>| {
                if let Some(probe) = probe {
                    desired.insert((run.id.clone(), kind), (container.clone(), probe.clone(), run.started_at));
                }
            };
            if !started && !stopping {
                add(Kind::Startup, &container.startup_probe);
            }
            if started {
                add(Kind::Readiness, &container.readiness_probe);
                if !stopping {
                    add(Kind::Liveness, &container.liveness_probe);
                }
            }
        }
        self.tasks.retain(|key, task| {
            let keep = desired.contains_key(key);
            if !keep {
                task.abort();
            }
            keep
        });
        let ip = state.ips().first().cloned().unwrap_or_else(|| "127.0.0.1".into());
        for (key, (container, probe, started_at)) in desired {
            self.tasks.entry(key.clone()).or_insert_with(|| {
                let (container_id, kind) = key;
                let prober = ContainerProbe {
                    container: container.clone(),
                    container_id: container_id.clone(),
                    probe: probe.clone(),
                    ip: ip.clone(),
                    cri: cri.clone(),
                };
                let watcher = Watcher {
                    pod: pod.clone(),
                    container: container.name,
                    container_id,
                    kind,
                    probe,
                    started_at,
                    prober: Box::new(prober),
                    events: events.clone(),
                    report: report.clone(),
                    observer: self.observer.clone(),
                };
                tasks::detach(watcher.supervise())
            });
        }
    }
}

impl Drop for Watchers {
    fn drop(&mut self) {
        self.tasks.values().for_each(JoinHandle::abort);
    }
}

impl std::fmt::Debug for Watchers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.tasks.keys()).finish()
    }
}

fn running_containers<'a>(pod: &Pod, state: &'a PodState) -> Vec<(Container, &'a crate::cri::state::ContainerState)> {
    let sidecars = view::init_containers(pod).iter().filter(|container| view::is_sidecar(container));
    sidecars
        .chain(&view::spec(pod).containers)
        .filter_map(|container| {
            let run = state.latest(&container.name).filter(|run| run.stage == Stage::Running)?;
            Some((container.clone(), run))
        })
        .collect()
}

/// One attempt of a probe.
#[async_trait]
trait Prober: Send + Sync {
    /// A success may come with a warning.
    async fn attempt(&self, timeout: Duration) -> Result<Option<String>, Failure>;
}

/// A probe of a container in the runtime.
struct ContainerProbe {
    container: Container,
    container_id: String,
    probe: Probe,
    ip: String,
    cri: Cri,
}

#[async_trait]
impl Prober for ContainerProbe {
    async fn attempt(&self, timeout: Duration) -> Result<Option<String>, Failure> {
        let check = Check::from_probe(&self.probe, &self.container, &self.ip)?;
        check.run(&self.cri, &self.container_id, timeout).await
    }
}

struct Watcher {
    pod: Arc<Pod>,
    container: String,
    container_id: String,
    kind: Kind,
    probe: Probe,
    started_at: i64,
    prober: Box<dyn Prober>,
    events: Arc<dyn Events>,
    report: OutcomeCallback,
    observer: Option<Observer>,
}

/// Counts consecutive equal results.
#[derive(Default)]
struct Streak {
    last: Option<bool>,
    length: i32,
}

impl Streak {
    fn count(&mut self, success: bool) -> i32 {
        if self.last == Some(success) {
            self.length = self.length.saturating_add(1);
        } else {
            (self.last, self.length) = (Some(success), 1);
        }
        self.length
    }
}

impl Watcher {
    /// Probes until the result is final. After a panic it starts over, since the container would otherwise stay ready
    /// and alive whatever happened to it.
    async fn supervise(self) {
        while AssertUnwindSafe(self.run()).catch_unwind().await.is_err() {
            metrics::counter!("trireme_task_panics_total", "task" => "probe").increment(1);
            tracing::error!(
                pod = view::formatted(&self.pod),
                container = self.container,
                "probe panicked; restarting it"
            );
            tokio::time::sleep(RESTART_DELAY).await;
        }
    }

    async fn run(&self) {
        let seconds = |value: Option<i32>, default: u64| {
            Duration::from_secs(value.filter(|value| *value > 0).map_or(default, |value| value.unsigned_abs().into()))
        };
        let period = seconds(self.probe.period_seconds, 10);
        let timeout = seconds(self.probe.timeout_seconds, 1);

        tokio::time::sleep(self.until_age(seconds(self.probe.initial_delay_seconds, 0))).await;
        self.wait_out_first_period(period, timeout).await;

        let mut ticks = tokio::time::interval(period);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut streak = Streak::default();
        let mut is_starting = self.kind == Kind::Readiness
            && self.probe.success_threshold <= Some(1)
            && ticks.period() > EARLY_PROBE_INTERVAL * EARLY_PROBES;
        loop {
            ticks.tick().await;
            if self.probe_once(&mut streak, timeout).await {
                return;
            }
            if std::mem::take(&mut is_starting) && streak.last == Some(false) && self.passes_early(timeout).await {
                ticks.reset_immediately();
            }
        }
    }

    /// Delays the first probe that can kill the container until one period after its start. Upstream's ticker starts
    /// just before the container, which therefore has about `failureThreshold` whole periods to come up.
    async fn wait_out_first_period(&self, period: Duration, timeout: Duration) {
        if self.kind == Kind::Readiness || self.until_age(period).is_zero() {
            return;
        }
        // A container that is up already need not wait. This attempt is not counted.
        if self.kind == Kind::Startup && self.prober.attempt(timeout).await.is_ok() {
            return;
        }
        tokio::time::sleep(self.until_age(period)).await;
    }

    /// Whether a container that has just started needed only a moment to become ready. These attempts are not counted.
    async fn passes_early(&self, timeout: Duration) -> bool {
        for _ in 0..EARLY_PROBES {
            tokio::time::sleep(EARLY_PROBE_INTERVAL).await;
            if self.prober.attempt(timeout).await.is_ok() {
                return true;
            }
        }
        false
    }

    /// Runs the probe, and reports the result if it has reached its threshold. Returns whether the task is finished.
    async fn probe_once(&self, streak: &mut Streak, timeout: Duration) -> bool {
        let started = Instant::now();
        let success = self.attempt(timeout).await;
        if let Some(observe) = &self.observer {
            let (pod, container) = (self.pod.clone(), self.container.clone());
            observe(Observation { pod, container, kind: self.kind, success, duration: started.elapsed() });
        }
        // As upstream, an attempt that could not be run does not count, so a runtime outage kills no container.
        let Some(success) = success else { return false };
        let threshold = if success { self.probe.success_threshold } else { self.probe.failure_threshold.or(Some(3)) };
        if streak.count(success) < threshold.unwrap_or(1).max(1) {
            return false;
        }
        let outcome = Outcome { container_id: self.container_id.clone(), kind: self.kind, success };
        (self.report)(outcome);
        // Probing stops after a liveness failure, and after any startup result.
        match self.kind {
            Kind::Startup => true,
            Kind::Liveness => !success,
            Kind::Readiness => false,
        }
    }

    /// The time until the container has run for `target`.
    fn until_age(&self, target: Duration) -> Duration {
        let age = Timestamp::now().as_nanosecond() - i128::from(self.started_at);
        target.saturating_sub(Duration::from_nanos(u64::try_from(age).unwrap_or_default()))
    }

    /// Whether the check succeeded, or `None` if it could not be run.
    async fn attempt(&self, timeout: Duration) -> Option<bool> {
        let mut last_error = None;
        for _ in 0..MAX_ATTEMPTS {
            match self.prober.attempt(timeout).await {
                Ok(warning) => {
                    if let Some(warning) = warning {
                        let message = format!("{} probe warning: {warning}", self.kind.title());
                        self.events.pod(&self.pod, Some(&self.container), true, "ProbeWarning", message);
                    }
                    return Some(true);
                }
                Err(Failure::Failed(output)) => {
                    self.record_failure(format!("{} probe failed: {output}", self.kind.title()));
                    return Some(false);
                }
                Err(Failure::Errored(error)) => last_error = Some(error),
            }
        }
        if let Some(error) = last_error {
            self.record_failure(format!("{} probe errored and resulted in unknown state: {error}", self.kind.title()));
        }
        None
    }

    fn record_failure(&self, message: String) {
        self.events.pod(&self.pod, Some(&self.container), true, "Unhealthy", message);
    }
}

#[cfg(test)]
#[path = "watcher_tests.rs"]
mod tests;
