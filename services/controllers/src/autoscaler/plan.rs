//! The decisions of one evaluation: whether to consult the metrics, and how to combine them.

use k8s_openapi::api::autoscaling::v2::{HPAScalingRules, HorizontalPodAutoscalerSpec, MetricStatus};

use super::proposal::{Failure, Proposal};
use super::replicas::{Tolerance, milli_value};
use super::status::Condition;
use crate::common::effects::PlannedEvent;

/// The next step, given the target's current replica count.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// A user has scaled the target to zero, which switches autoscaling off.
    Disabled,
    /// The count is outside the autoscaler's range.
    Clamp {
        replicas: i32,
        reason: &'static str,
    },
    UseMetrics,
}

pub(super) fn next_step(spec: &HorizontalPodAutoscalerSpec, current: i32, scaled_to_zero: bool) -> Step {
    let min = spec.min_replicas.unwrap_or(1);
    if current == 0 && !scaled_to_zero {
        Step::Disabled
    } else if current > spec.max_replicas {
        Step::Clamp { replicas: spec.max_replicas, reason: "Current number of replicas above Spec.MaxReplicas" }
    } else if current < min {
        Step::Clamp { replicas: min, reason: "Current number of replicas below Spec.MinReplicas" }
    } else {
        Step::UseMetrics
    }
}

pub(super) fn tolerance(spec: &HorizontalPodAutoscalerSpec, default: f64) -> Tolerance {
    let from_rules = |rules: Option<&HPAScalingRules>| {
        rules
            .and_then(|rules| rules.tolerance.as_ref())
            .map_or(default, |tolerance| milli_value(tolerance) as f64 / 1000.0)
    };
    let behavior = spec.behavior.as_ref();
    Tolerance {
        down: from_rules(behavior.and_then(|b| b.scale_down.as_ref())),
        up: from_rules(behavior.and_then(|b| b.scale_up.as_ref())),
    }
}

/// The result of all metrics together.
pub(super) struct Recommendation {
    /// The count and the reason for it. `None` if the metrics do not justify any.
    pub(super) replicas: Option<(i32, String)>,
    pub(super) statuses: Vec<MetricStatus>,
    pub(super) condition: Condition,
    pub(super) events: Vec<PlannedEvent>,
}

/// The highest proposal wins. While one metric fails the others may scale up, but not down: the failed one might need
/// more replicas.
pub(super) fn recommend(results: &[Result<Proposal, Failure>], current: i32) -> Recommendation {
    let statuses = results.iter().map(|result| result.as_ref().map(|p| p.status.clone()).unwrap_or_default()).collect();
    let failures: Vec<&Failure> = results.iter().filter_map(|result| result.as_ref().err()).collect();
    let mut events: Vec<_> =
        failures.iter().map(|failure| PlannedEvent::warning(failure.reason, &failure.message)).collect();
    let highest = results.iter().rev().flatten().max_by_key(|proposal| proposal.replicas);

    if let Some(Proposal { replicas, name, .. }) =
        highest.filter(|best| failures.is_empty() || best.replicas >= current)
    {
        let reason =
            if *replicas < current { "All metrics below target".to_owned() } else { format!("{name} above target") };
        let message = format!("the HPA was able to successfully calculate a replica count from {name}");
        let condition = Condition::scaling_active(true, "ValidMetricFound", message);
        return Recommendation { replicas: Some((*replicas, reason)), statuses, condition, events };
    }
    let (reason, subject, message) = match failures.first() {
        Some(first) => (first.reason, first.subject.as_str(), first.message.as_str()),
        None => ("FailedComputeMetricsReplicas", "a", "no metrics are specified"),
    };
    let summary = format!(
        "invalid metrics ({} invalid out of {}), first error is: failed to get {subject} metric value: {message}",
        failures.len(),
        results.len()
    );
    events.push(PlannedEvent::warning("FailedComputeMetricsReplicas", summary));
    let condition =
        Condition::scaling_active(false, reason, format!("the HPA was unable to compute the replica count: {message}"));
    Recommendation { replicas: None, statuses, condition, events }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_an_autoscaler_that_scaled_to_zero_scales_up_again() {
        let spec =
            |min| serde_json::from_value(json!({"scaleTargetRef": {}, "minReplicas": min, "maxReplicas": 5})).unwrap();
        assert_eq!(next_step(&spec(0), 0, false), Step::Disabled);
        assert_eq!(next_step(&spec(0), 0, true), Step::UseMetrics);
        assert!(matches!(next_step(&spec(2), 0, true), Step::Clamp { replicas: 2, .. }));
        assert!(matches!(next_step(&spec(2), 9, false), Step::Clamp { replicas: 5, .. }));
    }

    #[test]
    fn a_failed_metric_blocks_scaling_down_but_not_up() {
        let proposal =
            |replicas| Ok(Proposal { replicas, name: format!("m{replicas}"), status: MetricStatus::default() });
        let failure = || Err(Failure { reason: "FailedGetPodsMetric", subject: "pods".into(), message: "gone".into() });
        let count = |results: &[_]| recommend(results, 3).replicas;
        assert_eq!(count(&[proposal(2), proposal(6)]), Some((6, "m6 above target".to_owned())));
        assert_eq!(count(&[proposal(2), proposal(1)]), Some((2, "All metrics below target".to_owned())));
        assert_eq!(count(&[failure(), proposal(6)]), Some((6, "m6 above target".to_owned())));
        assert_eq!(count(&[failure(), proposal(2)]), None);
    }
}
