//! Warns about the existing Pods that violate a namespace's new policy.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::yield_now;
use tokio::time::Instant;
use trireme_machinery::go::quote;

use super::standard::Policy;
use crate::types::Stored;

/// The maximum number of Pods to check, and the time limit.
const MAX_PODS: usize = 3000;
const TIME_LIMIT: Duration = Duration::from_secs(1);
/// Yield to other tasks after this many Pods.
const YIELD_INTERVAL: usize = 64;

/// The warnings about a namespace's `pods`, which are sorted by name, for a request that expires at `deadline`.
pub(super) async fn warnings(policy: &Policy, namespace: &str, pods: &[Arc<Stored>], deadline: Instant) -> Vec<String> {
    let now = Instant::now();
    let until = now + (deadline.saturating_duration_since(now) / 2).min(TIME_LIMIT);
    let mut checked = 0_usize;
    // For each violation: the first Pod that has it, and the number of such Pods.
    let mut violations: BTreeMap<String, (&str, usize)> = BTreeMap::new();
    for pod in pods.iter().take(MAX_PODS) {
        let value = pod.value();
        let reasons = policy.violation_reasons(&value["metadata"], &value["spec"]);
        if !reasons.is_empty() {
            violations.entry(reasons).or_insert((&*pod.name, 0)).1 += 1;
        }
        checked += 1;
        if Instant::now() >= until {
            break;
        }
        if checked.is_multiple_of(YIELD_INTERVAL) {
            yield_now().await;
        }
    }
    let mut warnings = Vec::new();
    if checked < pods.len() {
        let total = pods.len();
        warnings.push(format!(
            "new PodSecurity enforce level only checked against the first {checked} of {total} existing pods"
        ));
    }
    if !violations.is_empty() {
        let namespace = quote(namespace);
        warnings.push(format!(
            "existing pods in namespace {namespace} violate the new PodSecurity enforce level \"{policy}\""
        ));
    }
    let format_warning = |(reasons, (first, count)): (String, (&str, usize))| match count {
        1 => format!("{first}: {reasons}"),
        2 => format!("{first} (and 1 other pod): {reasons}"),
        _ => format!("{first} (and {} other pods): {reasons}", count - 1),
    };
    let mut pod_warnings: Vec<String> = violations.into_iter().map(format_warning).collect();
    pod_warnings.sort();
    warnings.extend(pod_warnings);
    warnings
}
