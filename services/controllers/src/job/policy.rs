//! A Job's Pod failure policy and success policy.

use k8s_openapi::api::batch::v1::{JobSpec, PodFailurePolicyRule};
use trireme_client::Object;

use super::indexes::Indexes;
use crate::common::conditions;
use crate::slim::Pod;

/// The action that the failure policy prescribes for a failed Pod.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum OnFailure {
    Count,
    Ignore,
    FailIndex,
    /// With the message of the Job's condition.
    FailJob(String),
}

/// Applies the first rule that matches a failed Pod.
pub(super) fn on_failure(spec: &JobSpec, pod: &Pod) -> OnFailure {
    let mut rules = spec.pod_failure_policy.iter().flat_map(|policy| &policy.rules).enumerate();
    match rules.find_map(|(index, rule)| Some((rule.action.as_str(), match_rule(rule, pod)?, index))) {
        Some(("Ignore", ..)) => OnFailure::Ignore,
        Some(("FailIndex", ..)) => OnFailure::FailIndex,
        Some(("FailJob", description, index)) => {
            OnFailure::FailJob(format!("{description} matching FailJob rule at index {index}"))
        }
        _ => OnFailure::Count,
    }
}

/// Describes how the Pod matches the rule.
fn match_rule(rule: &PodFailurePolicyRule, pod: &Pod) -> Option<String> {
    if let Some(codes) = &rule.on_exit_codes {
        return pod.container_statuses().find_map(|container| {
            let (name, code) = (&container.name, container.terminated()?.exit_code);
            let matches = code != 0
                && codes.container_name.as_ref().is_none_or(|expected| expected == name)
                && codes.values.contains(&code) == (codes.operator == "In");
            matches.then(|| format!("Container {name} for pod {} failed with exit code {code}", pod.key()))
        });
    }
    rule.on_pod_conditions.iter().flatten().find_map(|pattern| {
        let matches = conditions::of_pod(pod, &pattern.type_)?.status == pattern.status.as_deref().unwrap_or("True");
        matches.then(|| format!("Pod {} has condition {}", pod.key(), pattern.type_))
    })
}

/// The position of the first success rule that is met.
pub(super) fn met_success_rule(spec: &JobSpec, succeeded: &Indexes) -> Option<usize> {
    spec.success_policy.as_ref()?.rules.iter().position(|rule| {
        let Some(required) = &rule.succeeded_indexes else {
            return rule.succeeded_count.is_some_and(|count| succeeded.count() >= count.max(1));
        };
        let required = Indexes::parse(Some(required), spec.completions.unwrap_or(0));
        let outstanding = succeeded.union(&required).count() - succeeded.count();
        required.count() - outstanding >= rule.succeeded_count.unwrap_or(i32::MAX).min(required.count()).max(1)
    })
}
