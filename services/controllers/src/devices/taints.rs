//! Decides when the taints of a claim's devices evict its Pods, and what a DeviceTaintRule's status reports.

use std::collections::BTreeSet;
use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::resource::v1::{
    DeviceRequestAllocationResult, DeviceTaint, DeviceTaintRule, DeviceToleration, ResourceClaim, ResourceSlice,
};
use trireme_client::Cacheable;

use super::{allocated_devices, reserved_pods};
use crate::common::taint::NO_EXECUTE;

/// Identifies a pool in the indexes of slices and claims.
pub(super) fn pool_key(driver: &str, pool: &str) -> String {
    format!("{driver}/{pool}")
}

fn selects(rule: &DeviceTaintRule, driver: &str, pool: &str, device: &str) -> bool {
    rule.spec.device_selector.as_ref().is_some_and(|selector| {
        let pairs = [(&selector.driver, driver), (&selector.pool, pool), (&selector.device, device)];
        pairs.into_iter().all(|(wanted, actual)| wanted.as_ref().is_none_or(|wanted| wanted == actual))
    })
}

pub(super) fn selects_allocated(rule: &DeviceTaintRule, device: &DeviceRequestAllocationResult) -> bool {
    selects(rule, &device.driver, &device.pool, &device.device)
}

/// The slices of a pool's newest generation.
pub(super) fn current(mut pool: Vec<Arc<ResourceSlice>>) -> Vec<Arc<ResourceSlice>> {
    let newest = pool.iter().map(|slice| slice.spec.pool.generation).max();
    pool.retain(|slice| Some(slice.spec.pool.generation) == newest);
    pool
}

/// When a taint with the effect NoExecute evicts the users of a device, or `None` for never.
fn deadline_of(taint: &DeviceTaint, device: &DeviceRequestAllocationResult) -> Option<Timestamp> {
    let tolerates = |toleration: &&DeviceToleration| {
        let matches =
            |wanted: &Option<String>, actual| wanted.as_deref().is_none_or(|it| it.is_empty() || it == actual);
        let has_value = toleration.value.as_deref().unwrap_or_default() == taint.value.as_deref().unwrap_or_default();
        matches(&toleration.effect, NO_EXECUTE)
            && matches(&toleration.key, taint.key.as_str())
            && (has_value || toleration.operator.as_deref() == Some("Exists"))
    };
    let tolerations = device.tolerations.iter().flatten().filter(tolerates);
    let seconds: Vec<i64> = tolerations.map(|toleration| toleration.toleration_seconds).collect::<Option<_>>()?;
    let delay = SignedDuration::from_secs(seconds.into_iter().min().unwrap_or_default().max(0));
    taint.time_added.as_ref().map_or(Timestamp::UNIX_EPOCH, |time| time.0).checked_add(delay).ok()
}

/// When the claim's Pods are evicted, or `None` for never. `pool` returns the slices with a [`pool_key`].
pub(super) fn eviction_deadline(
    claim: &ResourceClaim,
    rules: &[Arc<DeviceTaintRule>],
    pool: impl Fn(&str) -> Vec<Arc<ResourceSlice>>,
) -> Option<Timestamp> {
    let deadline = |device: &DeviceRequestAllocationResult| {
        let slices = current(pool(&pool_key(&device.driver, &device.pool)));
        let published = slices.iter().flat_map(|slice| slice.spec.devices.iter().flatten());
        let own = published.filter(|it| it.name == device.device).flat_map(|it| it.taints.iter().flatten());
        let of_rules = rules.iter().filter(|rule| selects_allocated(rule, device)).map(|rule| &rule.spec.taint);
        own.chain(of_rules).filter(|taint| taint.effect == NO_EXECUTE).filter_map(|it| deadline_of(it, device)).min()
    };
    allocated_devices(claim).iter().filter_map(deadline).min()
}

/// The reason and message of a rule's `EvictionInProgress` condition. `previous` is the reason for the same generation,
/// and `slices` returns the current slices of all pools.
pub(super) fn progress(
    rule: &DeviceTaintRule,
    previous: Option<&str>,
    claims: &[Arc<ResourceClaim>],
    slices: impl FnOnce() -> Vec<Arc<ResourceSlice>>,
) -> (&'static str, String) {
    let evicts = |device| selects_allocated(rule, device) && deadline_of(&rule.spec.taint, device).is_some();
    let affected = claims.iter().filter(|claim| allocated_devices(claim).iter().any(evicts));
    let pods =
        BTreeSet::from_iter(affected.flat_map(|it| reserved_pods(it).map(|pod| (it.identity().namespace, &pod.uid))));
    let namespaces = match BTreeSet::from_iter(pods.iter().map(|(namespace, _)| namespace)).len() {
        1 => "1 namespace".to_owned(),
        count => format!("{count} different namespaces"),
    };
    let count = |n: usize, noun: &str| format!("{n} {noun}{}", if n == 1 { "" } else { "s" });
    match rule.spec.taint.effect.as_str() {
        NO_EXECUTE if !pods.is_empty() => {
            let verb = if pods.len() == 1 { "needs" } else { "need" };
            ("PodsPendingEviction", format!("{} {verb} to be evicted in {namespaces}.", count(pods.len(), "pod")))
        }
        NO_EXECUTE if matches!(previous, Some("PodsPendingEviction" | "Completed")) => ("Completed", String::new()),
        NO_EXECUTE => ("NotStarted", String::new()),
        "None" => {
            let selected = |slice: &Arc<ResourceSlice>| {
                let devices = slice.spec.devices.iter().flatten();
                devices.filter(|it| selects(rule, &slice.spec.driver, &slice.spec.pool.name, &it.name)).count()
            };
            let allocated = claims.iter().flat_map(|it| allocated_devices(it)).filter(|it| selects_allocated(rule, it));
            let message = format!(
                "{} selected. {} selected. {} would be evicted in {namespaces} if the effect was NoExecute. This \
                 information will not be updated again. Recreate the DeviceTaintRule to trigger an update.",
                count(slices().iter().map(selected).sum(), "published device"),
                count(allocated.count(), "allocated device"),
                count(pods.len(), "pod"),
            );
            ("NoEffect", message)
        }
        _ => ("OtherEffect", "Eviction only happens for the NoExecute effect.".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn taint(effect: &str) -> Value {
        json!({"key": "k", "value": "v", "effect": effect, "timeAdded": "1970-01-01T00:01:40Z"})
    }

    fn claim(tolerations: &Value) -> Arc<ResourceClaim> {
        let result = json!({"driver": "d", "pool": "p", "device": "0", "request": "r", "tolerations": tolerations});
        let pod = json!({"resource": "pods", "name": "a", "uid": "a"});
        let status = json!({"allocation": {"devices": {"results": [result]}}, "reservedFor": [pod]});
        Arc::new(from_value(json!({"metadata": {"namespace": "n"}, "status": status})).unwrap())
    }

    fn rule(selector: &Value, effect: &str) -> Arc<DeviceTaintRule> {
        Arc::new(from_value(json!({"spec": {"deviceSelector": selector, "taint": taint(effect)}})).unwrap())
    }

    fn slice(generation: i64, effect: &str) -> Arc<ResourceSlice> {
        let pool = json!({"name": "p", "generation": generation, "resourceSliceCount": 1});
        let devices = json!([{"name": "0", "taints": [taint(effect)]}, {"name": "1", "taints": [taint(NO_EXECUTE)]}]);
        Arc::new(from_value(json!({"spec": {"driver": "d", "pool": pool, "devices": devices}})).unwrap())
    }

    #[test]
    fn tolerations_delay_or_prevent_the_eviction() {
        let limited =
            |seconds: i64| json!({"key": "k", "value": "v", "effect": NO_EXECUTE, "tolerationSeconds": seconds});
        for (tolerations, expected) in [
            (json!([]), Some(100)),
            (json!([{"key": "k", "value": "other"}, {"operator": "Exists", "effect": "NoSchedule"}]), Some(100)),
            (json!([limited(60), limited(30)]), Some(130)),
            (json!([limited(30), {"operator": "Exists", "effect": NO_EXECUTE}]), None),
        ] {
            let deadline = eviction_deadline(&claim(&tolerations), &[rule(&json!({}), NO_EXECUTE)], |_| Vec::new());
            assert_eq!(deadline.map(Timestamp::as_second), expected, "{tolerations}");
        }
    }

    #[test]
    fn only_current_no_execute_taints_of_the_allocated_device_evict() {
        let evicts =
            |rules: &[_], slices: &[_]| eviction_deadline(&claim(&Value::Null), rules, |_| slices.to_vec()).is_some();
        assert!(evicts(&[], &[slice(1, NO_EXECUTE)]));
        assert!(!evicts(&[], &[slice(1, NO_EXECUTE), slice(2, "NoSchedule")]));
        assert!(!evicts(&[rule(&Value::Null, NO_EXECUTE), rule(&json!({"device": "1"}), NO_EXECUTE)], &[]));
        assert!(!evicts(&[rule(&json!({}), "None")], &[]));
    }

    #[test]
    fn a_rule_reports_its_progress() {
        let claims = [claim(&Value::Null)];
        let report =
            |effect, previous, claims| progress(&rule(&json!({}), effect), previous, claims, || vec![slice(1, "None")]);
        assert_eq!(report(NO_EXECUTE, None, &claims).1, "1 pod needs to be evicted in 1 namespace.");
        assert_eq!(report(NO_EXECUTE, Some("PodsPendingEviction"), &[]).0, "Completed");
        let dry_run =
            "2 published devices selected. 1 allocated device selected. 1 pod would be evicted in 1 namespace if";
        assert!(report("None", None, &claims).1.starts_with(dry_run));
    }
}
