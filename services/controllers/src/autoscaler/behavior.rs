//! Applies stabilization windows, scaling policies and the replica bounds to a recommended replica count.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::autoscaling::v2::{HPAScalingPolicy, HPAScalingRules, HorizontalPodAutoscalerSpec};

use super::status::Condition;

/// The longest stabilization window and policy period that the API accepts.
const MAX_WINDOW: Duration = Duration::from_secs(3600);

/// An autoscaler's recent recommendations and changes of scale.
#[derive(Debug, Clone, Default)]
pub(super) struct History {
    recommendations: Vec<(Timestamp, i32)>,
    changes: Vec<(Timestamp, i32)>,
}

/// The count to set, and the conditions that explain it.
pub(super) struct Decision {
    pub(super) replicas: i32,
    pub(super) conditions: [Condition; 2],
}

impl History {
    /// Seeds the history with the current count, so a worker that takes over an autoscaler waits a full window before
    /// it scales down.
    pub(super) fn starting_at(now: Timestamp, replicas: i32) -> Self {
        Self { recommendations: vec![(now, replicas)], changes: Vec::new() }
    }

    pub(super) fn record_change(&mut self, now: Timestamp, from: i32, to: i32) {
        self.changes.retain(|(at, _)| is_recent(*at, now, MAX_WINDOW));
        self.changes.push((now, to.saturating_sub(from)));
    }

    /// Records a recommendation and applies the autoscaler's behavior to it.
    pub(super) fn decide(
        &mut self,
        spec: &HorizontalPodAutoscalerSpec,
        default_window: Duration,
        (current, recommended): (i32, i32),
        now: Timestamp,
    ) -> Decision {
        let up = spec.behavior.as_ref().and_then(|behavior| behavior.scale_up.as_ref());
        let down = spec.behavior.as_ref().and_then(|behavior| behavior.scale_down.as_ref());
        let window = |rules: Option<&HPAScalingRules>| Some(seconds(rules?.stabilization_window_seconds?));
        let (up_window, down_window) = (window(up).unwrap_or_default(), window(down).unwrap_or(default_window));

        self.recommendations.retain(|(at, _)| is_recent(*at, now, up_window.max(down_window)));
        let lowest = values_in_window(&self.recommendations, now, up_window).fold(recommended, i32::min);
        let highest = values_in_window(&self.recommendations, now, down_window).fold(recommended, i32::max);
        self.recommendations.push((now, recommended));

        let (stable, floor, ceiling) = if spec.behavior.is_some() {
            let floor = self.limit(down, current, -1, now).min(current);
            (current.clamp(lowest, highest), floor, self.limit(up, current, 1, now).max(current))
        } else {
            (highest, 0, current.saturating_mul(2).max(4))
        };
        let (replicas, limited) = clamp_replicas(stable, spec, floor, ceiling);
        Decision { replicas, conditions: [stabilization_condition(recommended, stable), limited] }
    }

    /// The furthest count that the policies allow upwards (`direction` 1) or downwards (-1).
    fn limit(&self, rules: Option<&HPAScalingRules>, current: i32, direction: i32, now: Timestamp) -> i32 {
        let allowed = |policy: &HPAScalingPolicy| {
            let start =
                values_in_window(&self.changes, now, seconds(policy.period_seconds)).fold(current, i32::saturating_sub);
            let step = policy.value.saturating_mul(direction);
            if policy.type_ == "Pods" {
                return start.saturating_add(step);
            }
            let exact = f64::from(start) * (1.0 + f64::from(step) / 100.0);
            (if direction > 0 { exact.ceil() } else { exact }) as i32
        };
        let Some(rules) = rules else { return i32::MAX.saturating_mul(direction) };
        let limits = rules.policies.iter().flatten().map(allowed);
        let distance = |limit: &i32| i64::from(*limit) * i64::from(direction);
        let limit = match rules.select_policy.as_deref() {
            Some("Disabled") => None,
            Some("Min") => limits.min_by_key(distance),
            _ => limits.max_by_key(distance),
        };
        limit.unwrap_or(current)
    }
}

fn values_in_window(entries: &[(Timestamp, i32)], now: Timestamp, window: Duration) -> impl Iterator<Item = i32> {
    entries.iter().filter(move |(at, _)| is_recent(*at, now, window)).map(|(_, value)| *value)
}

fn is_recent(at: Timestamp, now: Timestamp, window: Duration) -> bool {
    Duration::try_from(now.duration_since(at)).unwrap_or_default() < window
}

fn seconds(count: i32) -> Duration {
    Duration::from_secs(u64::try_from(count).unwrap_or(0))
}

fn stabilization_condition(recommended: i32, stable: i32) -> Condition {
    let (reason, message) = match stable.cmp(&recommended) {
        std::cmp::Ordering::Equal => ("ReadyForNewScale", "recommended size matches current size"),
        std::cmp::Ordering::Less => (
            "ScaleUpStabilized",
            "recent recommendations were lower than current one, applying the lowest recent recommendation",
        ),
        std::cmp::Ordering::Greater => (
            "ScaleDownStabilized",
            "recent recommendations were higher than current one, applying the highest recent recommendation",
        ),
    };
    Condition::able_to_scale(true, reason, message)
}

/// Clamps a count to the autoscaler's minimum and maximum, and to the limits of its scaling rate.
fn clamp_replicas(desired: i32, spec: &HorizontalPodAutoscalerSpec, floor: i32, ceiling: i32) -> (i32, Condition) {
    let (min, max) = (spec.min_replicas.unwrap_or(1), spec.max_replicas);
    let (replicas, reason, message) = if desired < floor && min < floor {
        (floor, "ScaleDownLimit", "the desired replica count is decreasing faster than the maximum scale rate")
    } else if desired < min {
        (min, "TooFewReplicas", "the desired replica count is less than the minimum replica count")
    } else if desired > ceiling && max > ceiling {
        (ceiling, "ScaleUpLimit", "the desired replica count is increasing faster than the maximum scale rate")
    } else if desired > max {
        (max, "TooManyReplicas", "the desired replica count is more than the maximum replica count")
    } else {
        (desired, "DesiredWithinRange", "the desired count is within the acceptable range")
    };
    (replicas, Condition::new("ScalingLimited", replicas != desired, reason, message))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// The counts that result from one recommendation every `step` seconds.
    fn run(behavior: &Value, start: i32, step: i64, recommendations: &[i32]) -> Vec<i32> {
        let spec = json!({"scaleTargetRef": {"kind": "D", "name": "d"}, "minReplicas": 2, "maxReplicas": 100, "behavior": behavior});
        let spec: HorizontalPodAutoscalerSpec = serde_json::from_value(spec).unwrap();
        let (mut history, mut current) = (History::starting_at(Timestamp::UNIX_EPOCH, start), start);
        let scale = |(round, recommended): (i64, &i32)| {
            let now = Timestamp::from_second(round * step).unwrap();
            let replicas = history.decide(&spec, Duration::from_secs(300), (current, *recommended), now).replicas;
            history.record_change(now, current, replicas);
            current = replicas;
            replicas
        };
        (0..).zip(recommendations).map(scale).collect()
    }

    #[test]
    fn default_behavior_at_most_doubles_and_delays_scale_down() {
        assert_eq!(run(&Value::Null, 2, 15, &[500; 7]), [4, 8, 16, 32, 64, 100, 100]);
        assert_eq!(run(&Value::Null, 10, 100, &[1, 5, 1, 1, 1]), [10, 10, 10, 5, 2]);
    }

    /// The example under "Scaling policies" in Kubernetes' documentation: 80 replicas shrink by 10 %, and by 4 from 40
    /// on.
    #[test]
    fn the_policy_with_the_largest_change_applies_once_per_period() {
        let policies = json!([{"type": "Pods", "value": 4, "periodSeconds": 60}, {"type": "Percent", "value": 10, "periodSeconds": 60}]);
        let down = |select| json!({"scaleDown": {"stabilizationWindowSeconds": 0, "policies": policies, "selectPolicy": select}});
        assert_eq!(run(&down("Max"), 80, 30, &[10; 4]), [72, 72, 64, 64]);
        assert_eq!(run(&down("Max"), 20, 60, &[10; 3]), [16, 12, 10]);
        assert_eq!(run(&down("Min"), 80, 60, &[10; 2]), [76, 72]);
        assert_eq!(run(&down("Disabled"), 80, 60, &[10; 2]), [80, 80]);
    }

    #[test]
    fn a_scale_up_window_ignores_a_short_peak() {
        let policies = json!([{"type": "Percent", "value": 50, "periodSeconds": 15}]);
        let up = json!({"scaleUp": {"stabilizationWindowSeconds": 60, "policies": policies}});
        assert_eq!(run(&up, 3, 30, &[9, 3, 9, 9, 9]), [3, 3, 3, 5, 8]);
    }
}
