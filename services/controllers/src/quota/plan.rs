//! Computes a quota's status. No I/O.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{ResourceQuota, ResourceQuotaStatus};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as ApiQuantity;
use trireme_machinery::quantity::Quantity;
use trireme_machinery::resources::Resources;

type Amounts = BTreeMap<String, ApiQuantity>;

fn parse_amounts(amounts: Option<&Amounts>) -> Resources {
    let entries = amounts.into_iter().flatten();
    entries.filter_map(|(limit, amount)| Some((limit.clone(), Quantity::parse(&amount.0).ok()?))).collect()
}

fn hard(quota: &ResourceQuota) -> Option<&Amounts> {
    quota.spec.as_ref()?.hard.as_ref()
}

/// Whether the status has all current limits, and a usage for each.
pub(super) fn has_complete_status(quota: &ResourceQuota) -> bool {
    let (hard, status) = (parse_amounts(hard(quota)), quota.status.clone().unwrap_or_default());
    let used = parse_amounts(status.used.as_ref());
    hard == parse_amounts(status.hard.as_ref()) && hard.keys().all(|limit| used.contains_key(limit))
}

/// The quota's new status, or `None` if it is unchanged. Limits that could not be counted keep their usage. While
/// charged writes may be in flight, usage is not lowered.
pub(super) fn status(quota: &ResourceQuota, usage: &Resources, in_flight: bool) -> Option<ResourceQuotaStatus> {
    let (hard, old) = (hard(quota), quota.status.clone().unwrap_or_default());
    let old_used = parse_amounts(old.used.as_ref());
    let used = |limit: &String| match (old_used.get(limit), usage.get(limit)) {
        (Some(before), Some(current)) if in_flight && before > current => Some(before),
        (before, current) => current.or(before),
    };
    let limits = hard.into_iter().flatten().map(|(limit, _)| limit);
    let used: Resources = limits.filter_map(|limit| Some((limit.clone(), used(limit)?.clone()))).collect();
    if used == old_used && parse_amounts(hard) == parse_amounts(old.hard.as_ref()) {
        return None;
    }
    let used = used.into_iter().map(|(limit, amount)| (limit, ApiQuantity(amount.to_string()))).collect();
    Some(ResourceQuotaStatus { hard: hard.cloned(), used: Some(used) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};
    use trireme_machinery::resources;

    fn quota(hard: Value, status: Value) -> ResourceQuota {
        serde_json::from_value(json!({"metadata": {"name": "q"}, "spec": {"hard": hard}, "status": status})).unwrap()
    }

    fn reported(quota: &ResourceQuota, usage: Value, in_flight: bool) -> Value {
        serde_json::to_value(status(quota, &resources::read(&usage), in_flight)).unwrap()
    }

    #[test]
    fn status_is_updated_when_limits_change() {
        // Matches the recorded scenario `quota-hard-changed`.
        let first = quota(json!({"configmaps": "5"}), json!({}));
        assert!(!has_complete_status(&first));
        let first_status = reported(&first, json!({"configmaps": "1"}), true);
        assert_eq!(first_status, json!({"hard": {"configmaps": "5"}, "used": {"configmaps": "1"}}));
        let changed = quota(json!({"configmaps": "7", "secrets": "2"}), first_status);
        assert!(!has_complete_status(&changed));
        let second_status = reported(&changed, json!({"configmaps": "1", "secrets": "0"}), true);
        let expected =
            json!({"hard": {"configmaps": "7", "secrets": "2"}, "used": {"configmaps": "1", "secrets": "0"}});
        assert_eq!(second_status, expected);
        let same = quota(json!({"configmaps": "7", "secrets": "2"}), second_status);
        assert!(has_complete_status(&same));
        assert_eq!(reported(&same, json!({"configmaps": "1", "secrets": "0"}), false), Value::Null);
        let fewer = quota(json!({"secrets": "2"}), expected);
        assert_eq!(reported(&fewer, json!({"secrets": "0"}), false)["used"], json!({"secrets": "0"}));
    }

    #[test]
    fn usage_is_lowered_only_without_writes_in_flight() {
        let quota = quota(
            json!({"pods": "5", "cpu": "2"}),
            json!({"hard": {"pods": "5", "cpu": "2000m"}, "used": {"pods": "2", "cpu": "1"}}),
        );
        assert_eq!(reported(&quota, json!({"pods": "1", "cpu": "500m"}), true), Value::Null);
        assert_eq!(
            reported(&quota, json!({"pods": "1", "cpu": "500m"}), false)["used"],
            json!({"cpu": "500m", "pods": "1"})
        );
        assert_eq!(
            reported(&quota, json!({"pods": "3", "cpu": "500m"}), true)["used"],
            json!({"cpu": "1", "pods": "3"})
        );
    }

    #[test]
    fn uncountable_usage_is_preserved_or_omitted() {
        let hard = json!({"count/widgets.example.com": "1", "pods": "5"});
        let unknown = quota(hard.clone(), json!({}));
        assert_eq!(reported(&unknown, json!({"pods": "0"}), false)["used"], json!({"pods": "0"}));
        let with_usage =
            quota(hard.clone(), json!({"hard": hard, "used": {"count/widgets.example.com": "1", "pods": "0"}}));
        assert_eq!(reported(&with_usage, json!({"pods": "0"}), false), Value::Null);
    }
}
