//! The conditions in an autoscaler's status.

use jiff::Timestamp;
use k8s_openapi::api::autoscaling::v2::{HorizontalPodAutoscalerCondition, HorizontalPodAutoscalerStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

const SCALED_TO_ZERO: &str = "ScaledToZero";

#[derive(Debug)]
pub(super) struct Condition {
    kind: &'static str,
    is_true: bool,
    reason: &'static str,
    message: String,
}

impl Condition {
    pub(super) fn new(kind: &'static str, is_true: bool, reason: &'static str, message: impl Into<String>) -> Self {
        Self { kind, is_true, reason, message: message.into() }
    }

    pub(super) fn able_to_scale(is_true: bool, reason: &'static str, message: impl Into<String>) -> Self {
        Self::new("AbleToScale", is_true, reason, message)
    }

    pub(super) fn scaling_active(is_true: bool, reason: &'static str, message: impl Into<String>) -> Self {
        Self::new("ScalingActive", is_true, reason, message)
    }

    /// An autoscaler scales up from zero only if it scaled the target to zero itself, which this condition records.
    pub(super) fn scaled_to_zero(is_true: bool) -> Self {
        if is_true {
            Self::new(SCALED_TO_ZERO, true, SCALED_TO_ZERO, "the HPA controller scaled the workload to zero")
        } else {
            Self::new(SCALED_TO_ZERO, false, "NotScaledToZero", "the HPA controller did not scale the workload to zero")
        }
    }

    /// Adds or replaces the condition. Its transition time changes only with its status.
    pub(super) fn apply_to(self, status: &mut HorizontalPodAutoscalerStatus, now: Timestamp) {
        let mut new = HorizontalPodAutoscalerCondition {
            type_: self.kind.to_owned(),
            status: if self.is_true { "True" } else { "False" }.to_owned(),
            reason: Some(self.reason.to_owned()),
            message: Some(self.message),
            last_transition_time: Some(Time(now)),
            observed_generation: None,
        };
        let conditions = status.conditions.get_or_insert_default();
        let Some(old) = conditions.iter_mut().find(|old| old.type_ == new.type_) else { return conditions.push(new) };
        if old.status == new.status {
            new.last_transition_time = old.last_transition_time.take();
        }
        *old = new;
    }
}

pub(super) fn is_scaled_to_zero(status: &HorizontalPodAutoscalerStatus) -> bool {
    status.conditions.iter().flatten().any(|condition| condition.type_ == SCALED_TO_ZERO && condition.status == "True")
}
