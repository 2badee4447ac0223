//! Calculates the replica count for one metric. All amounts are in milli-units.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::ResourceRequirements;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use trireme_client::Object;

use super::Config;
use crate::common::amounts::count_i32;
use crate::common::{conditions, pods};
use crate::slim::Pod;

const NO_PODS: &str = "no pods returned by selector while calculating replica count";

/// One Pod's value of a metric, averaged over the `window` that ends at the time `at`.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sample {
    pub(super) value: i64,
    pub(super) at: Timestamp,
    pub(super) window: Duration,
}

/// Samples by Pod name.
pub(super) type Samples = HashMap<String, Sample>;

/// The relative deviations from the target that cause no scaling.
#[derive(Debug, Clone, Copy)]
pub(super) struct Tolerance {
    pub(super) down: f64,
    pub(super) up: f64,
}

impl Tolerance {
    fn contains(self, ratio: f64) -> bool {
        (1.0 - self.down..=1.0 + self.up).contains(&ratio)
    }
}

/// The target value of a per-Pod metric.
#[derive(Debug, Clone, Copy)]
pub(super) enum Goal<'a> {
    AverageValue(i64),
    /// A percentage of the requests of the Pod, or of one of its containers.
    Utilization {
        percent: i32,
        resource: &'a str,
        container: Option<&'a str>,
    },
}

/// A replica count and the measurement behind it.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Estimate {
    pub(super) replicas: i32,
    pub(super) average: i64,
    pub(super) utilization: Option<i32>,
}

/// The current state of the scale target.
pub(super) struct Workload {
    /// `spec.replicas` of its Scale.
    pub(super) replicas: i32,
    /// `status.replicas` of its Scale.
    pub(super) status_replicas: i32,
    pub(super) pods: Vec<Arc<Pod>>,
    pub(super) tolerance: Tolerance,
    pub(super) config: Config,
    pub(super) now: Timestamp,
}

/// One Pod's usage, and its request if the goal is a utilization.
#[derive(Clone, Copy)]
struct Usage {
    value: i64,
    request: i64,
}

impl Workload {
    /// For a metric that each Pod reports. Unready Pods and Pods without a sample can only dampen a change, never cause
    /// one.
    pub(super) fn estimate_from_pod_samples(
        &self,
        samples: &Samples,
        goal: Goal<'_>,
        is_cpu: bool,
    ) -> Result<Estimate, String> {
        if self.pods.is_empty() {
            return Err(NO_PODS.to_owned());
        }
        let (mut measured, mut unready, mut missing) = (Vec::new(), Vec::new(), Vec::new());
        for pod in self.pods.iter().filter(|pod| !pod.is_deleting() && pods::phase(pod) != "Failed") {
            let request = goal.request(pod)?;
            match samples.get(pod.metadata.name.as_deref().unwrap_or_default()) {
                _ if pods::phase(pod) == "Pending" => unready.push(request),
                None => missing.push(request),
                Some(sample) if is_cpu && self.is_starting(pod, sample) => unready.push(request),
                Some(sample) => measured.push(Usage { value: sample.value, request }),
            }
        }
        if measured.is_empty() {
            return Err("did not receive metrics for targeted pods (pods might be unready)".to_owned());
        }
        let (ratio, utilization) = goal.ratio(&measured)?;
        let estimate = |replicas| Estimate { replicas, average: average(&measured), utilization };

        let idle = |request: &i64| Usage { value: 0, request: *request };
        let assumed: Vec<Usage> = if ratio > 1.0 {
            missing.iter().chain(&unready).map(idle).collect()
        } else if ratio < 1.0 {
            missing.iter().map(|request| goal.fallback_usage(*request)).collect()
        } else {
            Vec::new()
        };
        if assumed.is_empty() {
            return Ok(estimate(self.desired_replicas(ratio, count_i32(&measured))));
        }
        let all = [measured.as_slice(), &assumed].concat();
        let (dampened, _) = goal.ratio(&all)?;
        let replicas = self.desired_replicas(dampened, count_i32(&all));
        Ok(estimate(match (ratio > 1.0, dampened > 1.0) {
            (true, true) => replicas.max(self.replicas),
            (false, false) => replicas.min(self.replicas),
            _ => self.replicas,
        }))
    }

    /// For a workload-wide metric with a `Value` target.
    pub(super) fn replicas_for_value(&self, value: i64, target: i64) -> Result<i32, String> {
        let ratio = value as f64 / target as f64;
        if self.replicas == 0 {
            return Ok(ratio.ceil() as i32);
        }
        if self.pods.is_empty() && !self.tolerance.contains(ratio) {
            return Err(format!("unable to calculate ready pods: {NO_PODS}"));
        }
        let ready = self.pods.iter().filter(|pod| pods::phase(pod) == "Running" && pods::is_ready(pod));
        Ok(self.desired_replicas(ratio, count_i32(ready)))
    }

    /// For a workload-wide metric with an `AverageValue` target, which is per Pod.
    pub(super) fn estimate_for_average_value(&self, value: i64, target: i64) -> Estimate {
        let needed = value as f64 / target as f64;
        let is_within_tolerance = self.tolerance.contains(needed / f64::from(self.status_replicas));
        Estimate {
            replicas: if is_within_tolerance { self.status_replicas } else { needed.ceil() as i32 },
            average: (value as f64 / f64::from(self.status_replicas.max(1))).ceil() as i64,
            utilization: None,
        }
    }

    fn desired_replicas(&self, ratio: f64, pods: i32) -> i32 {
        if self.tolerance.contains(ratio) { self.replicas } else { (ratio * f64::from(pods)).ceil() as i32 }
    }

    /// Whether a CPU sample may include the burst of the Pod's startup.
    fn is_starting(&self, pod: &Pod, sample: &Sample) -> bool {
        let started = pod.status.as_ref().and_then(|status| status.start_time.as_ref());
        let (Some(ready), Some(started)) = (conditions::of_pod(pod, "Ready"), started) else { return true };
        let ready_changed_at = ready.last_transition_time.as_ref().map_or(Timestamp::MIN, |time| time.0);
        let is_within = |later: Timestamp, period: Duration, earlier: Timestamp| {
            later.duration_since(earlier).as_secs_f64() < period.as_secs_f64()
        };
        if is_within(self.now, self.config.cpu_initialization_period, started.0) {
            ready.status == "False" || is_within(sample.at, sample.window, ready_changed_at)
        } else {
            ready.status == "False" && is_within(ready_changed_at, self.config.initial_readiness_delay, started.0)
        }
    }
}

impl Goal<'_> {
    /// The measured value as a multiple of this goal, and the utilization in percent.
    fn ratio(self, usages: &[Usage]) -> Result<(f64, Option<i32>), String> {
        match self {
            Self::AverageValue(target) => Ok((average(usages) as f64 / target as f64, None)),
            Self::Utilization { percent, .. } => {
                let used: i128 = usages.iter().map(|usage| i128::from(usage.value)).sum();
                let requested: i128 = usages.iter().map(|usage| i128::from(usage.request)).sum();
                let utilization =
                    (used * 100).checked_div(requested).ok_or("no metrics returned matched known pods")?;
                let utilization = i32::try_from(utilization).unwrap_or(i32::MAX);
                Ok((f64::from(utilization) / f64::from(percent), Some(utilization)))
            }
        }
    }

    /// The usage to assume for a Pod without a sample before scaling down.
    fn fallback_usage(self, request: i64) -> Usage {
        let value = match self {
            Self::AverageValue(target) => target,
            Self::Utilization { percent, .. } => request.saturating_mul(percent.max(100).into()) / 100,
        };
        Usage { value, request }
    }

    fn request(self, pod: &Pod) -> Result<i64, String> {
        let (Self::Utilization { resource, container, .. }, Some(spec)) = (self, &pod.spec) else { return Ok(0) };
        let pod_name = pod.metadata.name.as_deref().unwrap_or_default();
        let request_in =
            |resources: Option<&ResourceRequirements>| Some(milli_value(resources?.requests.as_ref()?.get(resource)?));
        if let Some(request) = request_in(spec.resources.as_deref()).filter(|_| container.is_none()) {
            let overhead = spec.overhead.as_ref().and_then(|overhead| overhead.get(resource));
            return Ok(request.saturating_add(overhead.map_or(0, milli_value)));
        }
        let sidecars = spec.init_containers.iter().flatten().filter(|c| c.restart_policy.as_deref() == Some("Always"));
        let mut containers =
            spec.containers.iter().chain(sidecars).filter(|c| container.is_none_or(|name| name == c.name)).peekable();
        if let (Some(name), None) = (container, containers.peek()) {
            return Err(format!("container {name} not found in Pod {pod_name}"));
        }
        containers.try_fold(0_i64, |sum, container| match request_in(container.resources.as_ref()) {
            Some(request) => Ok(sum.saturating_add(request)),
            None => Err(format!("missing request for {resource} in container {} of Pod {pod_name}", container.name)),
        })
    }
}

fn average(usages: &[Usage]) -> i64 {
    let sum: i128 = usages.iter().map(|usage| i128::from(usage.value)).sum();
    i64::try_from(sum / i128::from(count_i32(usages).max(1))).unwrap_or(i64::MAX)
}

/// A quantity that the API server has validated, in thousandths.
pub(super) fn milli_value(quantity: &Quantity) -> i64 {
    trireme_machinery::quantity::Quantity::parse(&quantity.0).map_or(0, |quantity| quantity.milli_value())
}

/// The expected counts follow the algorithm in Kubernetes' documentation of horizontal Pod autoscaling.
#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const HALF_THE_REQUEST: Goal<'_> = Goal::Utilization { percent: 50, resource: "cpu", container: None };

    /// The state and usage (in millicores) of a Pod that requests one CPU.
    #[derive(Clone, Copy)]
    enum TestPod {
        Ready(i64),
        Starting(i64),
        Unmeasured,
        Failed(i64),
    }
    use TestPod::{Failed, Ready, Starting, Unmeasured};

    fn workload(states: &[TestPod]) -> (Workload, Samples) {
        let now: Timestamp = "2026-01-01T01:00:00Z".parse().unwrap();
        let (mut pods, mut samples) = (Vec::new(), Samples::new());
        for (index, state) in states.iter().enumerate() {
            let (phase, ready, since, value) = match *state {
                Ready(value) => ("Running", "True", "2026-01-01T00:00:00Z", Some(value)),
                Starting(value) => ("Running", "True", "2026-01-01T00:59:55Z", Some(value)),
                Unmeasured => ("Running", "True", "2026-01-01T00:00:00Z", None),
                Failed(value) => ("Failed", "False", "2026-01-01T00:00:00Z", Some(value)),
            };
            let pod = json!({
                "metadata": {"name": format!("p{index}")},
                "spec": {"containers": [{"name": "app", "resources": {"requests": {"cpu": "1"}}}]},
                "status": {"phase": phase, "startTime": since,
                    "conditions": [{"type": "Ready", "status": ready, "lastTransitionTime": since}]},
            });
            pods.push(Arc::new(serde_json::from_value(pod).unwrap()));
            samples.extend(
                value.map(|value| (format!("p{index}"), Sample { value, at: now, window: Duration::from_secs(15) })),
            );
        }
        let (replicas, tolerance) = (count_i32(states), Tolerance { down: 0.1, up: 0.1 });
        (Workload { replicas, status_replicas: replicas, pods, tolerance, config: Config::default(), now }, samples)
    }

    #[test]
    fn cpu_utilization_sets_the_count() {
        for (case, states, expected) in [
            ("twice the target", &[Ready(1000), Ready(1000)][..], 4),
            ("half the target", &[Ready(250); 4], 2),
            ("within the tolerance", &[Ready(540); 3], 3),
            ("a starting Pod counts as idle when scaling up", &[Ready(1500), Starting(9000)], 3),
            ("a starting Pod can cancel a scale-up", &[Ready(700), Starting(9000)], 2),
            ("a missing sample counts as busy when scaling down", &[Ready(0), Ready(0), Ready(0), Unmeasured], 2),
            ("a missing sample can cancel a scale-down", &[Ready(400), Unmeasured], 2),
            ("a failed Pod is ignored", &[Ready(1500), Failed(9000)], 3),
        ] {
            let (workload, samples) = workload(states);
            assert_eq!(
                workload.estimate_from_pod_samples(&samples, HALF_THE_REQUEST, true).unwrap().replicas,
                expected,
                "{case}"
            );
        }
    }

    #[test]
    fn the_reported_value_is_that_of_the_measured_pods() {
        let (workload, samples) = workload(&[Ready(1500), Ready(500), Unmeasured]);
        let estimate = workload.estimate_from_pod_samples(&samples, HALF_THE_REQUEST, true).unwrap();
        assert_eq!(estimate, Estimate { replicas: 4, average: 1000, utilization: Some(100) });
        assert_eq!(workload.estimate_from_pod_samples(&samples, Goal::AverageValue(250), false).unwrap().replicas, 8);
    }

    #[test]
    fn errors_name_their_cause() {
        let (workload, samples) = workload(&[Ready(1)]);
        let error = |resource, container| {
            workload
                .estimate_from_pod_samples(&samples, Goal::Utilization { percent: 50, resource, container }, false)
                .unwrap_err()
        };
        assert_eq!(error("memory", None), "missing request for memory in container app of Pod p0");
        assert_eq!(error("cpu", Some("proxy")), "container proxy not found in Pod p0");
        assert!(
            workload
                .estimate_from_pod_samples(&Samples::new(), HALF_THE_REQUEST, true)
                .unwrap_err()
                .contains("did not receive")
        );
    }

    #[test]
    fn workload_wide_metrics_scale_from_zero_and_saturate() {
        let (three_pods, _) = workload(&[Ready(0); 3]);
        assert_eq!(three_pods.replicas_for_value(20_000, 15_000), Ok(4));
        assert_eq!(three_pods.replicas_for_value(i64::MAX, 1), Ok(i32::MAX));
        assert_eq!(
            three_pods.estimate_for_average_value(15_000, 3000),
            Estimate { replicas: 5, average: 5000, utilization: None }
        );
        let (no_pods, _) = workload(&[]);
        assert_eq!(no_pods.replicas_for_value(2500, 1000), Ok(3));
        assert_eq!(
            (
                no_pods.estimate_for_average_value(2500, 1000).replicas,
                no_pods.estimate_for_average_value(0, 1000).replicas
            ),
            (3, 0)
        );
    }
}
