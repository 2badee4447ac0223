//! ResourceQuota: enforces a namespace's quotas.
//!
//! Usage is charged to the quota's status by compare-and-swap before the object is written, so concurrent writes cannot
//! exceed it. The quota controller recounts usage and so refunds failed writes. `trireme_kinds::quota` computes what an
//! object costs.

mod limited;

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use jiff::Timestamp;
use serde_json::Value;
use trireme_kinds::Kind;
use trireme_kinds::quota::{self, Evaluator, EvaluatorContext};
use trireme_machinery::meta;
use trireme_machinery::quantity::Quantity;
use trireme_machinery::resources::{self, Resources};
use trireme_machinery::status::Status;

use super::limits::Limits;
use super::{Attributes, Operation, Plugin};
use crate::types::Objects;
use limited::LimitedResources;

/// The `ResourceQuota` admission plugin.
pub(crate) struct ResourceQuota {
    objects: Arc<dyn Objects>,
    quotas: Arc<Kind>,
    pods: Arc<Kind>,
    device_classes: Arc<Kind>,
    limits: Limits,
    limited: LimitedResources,
}

/// The usage that a write adds to a matching quota.
struct Charge<'a> {
    quota: &'a Value,
    /// The quota's limits that apply to the object.
    limits: Vec<String>,
    /// Empty if usage does not increase.
    cost: Resources,
}

/// The inputs for computing the usage of a request's objects.
struct UsageContext<'a> {
    plugin: &'a ResourceQuota,
    now: Timestamp,
}

impl EvaluatorContext for UsageContext<'_> {
    fn now(&self) -> Timestamp {
        self.now
    }

    fn extended_resource(&self, device_class: &str) -> Option<String> {
        let class = self.plugin.objects.reader().get(&self.plugin.device_classes, "", device_class)?;
        class.value()["spec"]["extendedResourceName"].as_str().map(str::to_owned)
    }

    fn pod(&self, namespace: &str, name: &str) -> Option<Value> {
        Some(self.plugin.objects.reader().get(&self.plugin.pods, namespace, name)?.value())
    }
}

impl ResourceQuota {
    /// Charges `quotas`. The usage of some claims depends on `pods` and `device_classes`.
    #[must_use]
    pub(crate) fn new(
        objects: Arc<dyn Objects>,
        quotas: Arc<Kind>,
        pods: Arc<Kind>,
        device_classes: Arc<Kind>,
    ) -> Self {
        let limits = Limits::new(objects.clone(), quotas.clone());
        Self { limits, limited: LimitedResources::default(), objects, quotas, pods, device_classes }
    }

    /// Whether the write can increase the object's usage.
    fn can_increase_usage(attributes: &Attributes<'_>) -> bool {
        let is_update = match attributes.operation {
            Operation::Create => false,
            Operation::Update => true,
            Operation::Delete | Operation::Connect => return false,
        };
        let kind = attributes.kind;
        match (&*kind.group, &*kind.plural, attributes.subresource) {
            ("", "services", _)
            | ("", "persistentvolumeclaims", "" | "status")
            | ("resource.k8s.io", "resourceclaims", "")
            | ("", "pods", "resize") => true,
            ("", "pods", "") if is_update => {
                let is_terminating = quota::is_terminating(attributes.object());
                attributes.old.is_some_and(|old| quota::is_terminating(old) != is_terminating)
            }
            (_, _, "") => !is_update,
            _ => false,
        }
    }

    /// The usage that the write adds to this quota; `None` if the quota does not match it.
    fn charge<'a>(
        &self,
        attributes: &Attributes<'_>,
        evaluator: &Evaluator,
        quota: &'a Value,
    ) -> Result<Option<Charge<'a>>, Status> {
        let (object, usage_context) = (attributes.object(), UsageContext { plugin: self, now: attributes.context.now });
        let hard = resources::read(&quota["status"]["hard"]);
        let tracked: Vec<&str> =
            hard.keys().map(String::as_str).filter(|limit| evaluator.matches_limit(limit)).collect();
        if tracked.is_empty() || !evaluator.is_in_scope(quota, object) {
            return Ok(None);
        }
        let name = meta::name(quota);
        if let Some(missing) = evaluator.missing(&tracked, object) {
            return Err(attributes.forbidden(format!("failed quota: {name}: must specify {missing}")));
        }
        let used = resources::read(&quota["status"]["used"]);
        if tracked.iter().any(|limit| !used.contains_key(*limit)) {
            let names = tracked.join(",");
            return Err(attributes.forbidden(format!("status unknown for quota: {name}, resources: {names}")));
        }
        let mut cost = evaluator.usage(object, &usage_context);
        cost.retain(|limit, _| hard.contains_key(limit));
        if let Some(old) = attributes.old.filter(|old| evaluator.is_in_scope(quota, old)) {
            for (limit, before) in evaluator.usage(old, &usage_context) {
                if let Some(amount) = cost.get_mut(&limit) {
                    *amount = amount.sub(&before);
                }
            }
        }
        cost.retain(|_, amount| !amount.is_zero() && !amount.is_negative());
        let limits = tracked.into_iter().map(str::to_owned).collect();
        Ok(Some(Charge { quota, limits, cost }))
    }

    /// Rejects the use of limited resources that no quota covers.
    fn check_limited(
        &self,
        attributes: &Attributes<'_>,
        evaluator: &Evaluator,
        quotas: &[Value],
        charges: &[Charge<'_>],
    ) -> Result<(), Status> {
        if self.limited.is_empty() {
            return Ok(());
        }
        let usage_context = UsageContext { plugin: self, now: attributes.context.now };
        let cost = evaluator.usage(attributes.object(), &usage_context);
        let before = attributes.old.map(|old| evaluator.usage(old, &usage_context)).unwrap_or_default();
        let has_grown = |(limit, amount): (&String, &Quantity)| {
            let delta = before.get(limit).map_or_else(|| amount.clone(), |before| amount.sub(before));
            !delta.is_zero() && !delta.is_negative()
        };
        if charges.iter().all(|charge| charge.cost.is_empty()) && !cost.iter().any(has_grown) {
            return Ok(());
        }
        let covered: BTreeSet<String> = charges.iter().flat_map(|charge| charge.limits.iter().cloned()).collect();
        self.limited.check(attributes, evaluator, &cost, quotas, &covered)
    }

    /// The quota's usage plus the cost, or an error if that exceeds the quota.
    fn usage_after(attributes: &Attributes<'_>, quota: &Value, cost: &Resources) -> Result<Resources, Status> {
        let (hard, mut used) = (resources::read(&quota["status"]["hard"]), resources::read(&quota["status"]["used"]));
        let before = used.clone();
        resources::add(&mut used, cost);
        let exceeded: Vec<&String> =
            cost.keys().filter(|name| hard.get(*name).is_some_and(|hard| used[*name] > *hard)).collect();
        // A status update reports usage that already exists.
        if exceeded.is_empty() || attributes.subresource == "status" {
            return Ok(used);
        }
        let format_amounts = |amounts: &Resources| {
            let rendered =
                exceeded.iter().map(|name| format!("{name}={}", amounts.get(*name).unwrap_or(&Quantity::zero())));
            rendered.collect::<Vec<_>>().join(",")
        };
        let (requested, previous, limited) = (format_amounts(cost), format_amounts(&before), format_amounts(&hard));
        let name = meta::name(quota);
        Err(attributes
            .forbidden(format!("exceeded quota: {name}, requested: {requested}, used: {previous}, limited: {limited}")))
    }
}

#[async_trait]
impl Plugin for ResourceQuota {
    fn name(&self) -> &'static str {
        "ResourceQuota"
    }

    fn configure(&mut self, configuration: Option<Value>) -> Result<(), String> {
        self.limited = configuration.map(LimitedResources::read).transpose()?.unwrap_or_default();
        Ok(())
    }

    async fn validate(&self, attributes: &Attributes<'_>) -> Result<(), Status> {
        if attributes.namespace.is_empty() || attributes.object().is_null() || !Self::can_increase_usage(attributes) {
            return Ok(());
        }
        let Some(evaluator) = Evaluator::of(&attributes.kind.group_resource()) else { return Ok(()) };
        let quotas = self.limits.list(attributes.namespace).await?;
        let quotas: Vec<Value> = quotas.iter().map(|quota| quota.value()).collect();
        let charges = quotas.iter().filter_map(|quota| self.charge(attributes, &evaluator, quota).transpose());
        let mut charges = charges.collect::<Result<Vec<Charge<'_>>, Status>>()?;
        self.check_limited(attributes, &evaluator, &quotas, &charges)?;
        charges.retain(|charge| !charge.cost.is_empty());
        for Charge { quota, cost, .. } in &charges {
            Self::usage_after(attributes, quota, cost)?;
        }
        if attributes.dry_run {
            return Ok(());
        }
        for Charge { quota, cost, .. } in charges {
            let name = meta::name(quota);
            let mut change = |quota: &mut Value| {
                let used = Self::usage_after(attributes, quota, &cost)?;
                quota["status"]["used"] = resources::write(&used);
                Ok(())
            };
            let charged = self
                .objects
                .update(attributes.context, &self.quotas, attributes.namespace, name, "status", &mut change)
                .await;
            match charged {
                Ok(_) => {}
                // A deleted quota imposes no limit.
                Err(status) if status.is_not_found() => {}
                Err(status) => return Err(status),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admission::testing::{FakeStore, validate_pod};
    use serde_json::json;

    fn plugin(store: Arc<FakeStore>) -> ResourceQuota {
        let kind = |group: &str, plural| trireme_kinds::Registry::builtin().by_resource(group, "v1", plural).unwrap();
        let (quotas, pods) = (kind("", "resourcequotas"), kind("", "pods"));
        ResourceQuota::new(store, quotas, pods, kind("resource.k8s.io", "deviceclasses"))
    }

    /// The cases of upstream's `LimitedResources` tests, all with no quota left.
    #[tokio::test]
    async fn limited_resources_need_a_covering_quota() {
        let validate = async |limited: Value, spec: Value, priority: &str| {
            let quota = json!({
                "apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "q", "namespace": "new"}, "spec": spec,
                "status": {"hard": {"memory": "10Gi"}, "used": {"memory": "10Gi"}},
            });
            let mut plugin = plugin(FakeStore::cached(vec![quota]));
            let (version, kind) = ("apiserver.config.k8s.io/v1", "ResourceQuotaConfiguration");
            let limited = json!({"apiVersion": version, "kind": kind, "limitedResources": limited});
            plugin.configure(Some(limited)).unwrap();
            let container = json!({"name": "c", "resources": {"requests": {"cpu": "3", "memory": "2Gi"}}});
            let spec = json!({"priorityClassName": priority, "containers": [container]});
            let rejected = validate_pod(&plugin, json!({"metadata": {"name": "p"}, "spec": spec})).await.unwrap_err();
            (rejected.code, rejected.message)
        };
        let forbidden = |reason: &str| (403, format!("pods \"p\" is forbidden: {reason}"));
        let exceeded =
            || forbidden("exceeded quota: q, requested: memory=2Gi, used: memory=10Gi, limited: memory=10Gi");
        let cpu = json!([{"resource": "pods", "matchContains": ["cpu"]}]);
        assert_eq!(
            validate(cpu, json!({}), "").await,
            forbidden("insufficient quota to consume: cpu,requests.cpu"),
            "the quota covers only memory"
        );
        let other = json!([{"resource": "services", "matchContains": ["services"]}]);
        assert_eq!(validate(other, json!({}), "").await, exceeded());
        let exists = |name: &str| json!({"scopeName": name, "operator": "Exists"});
        let scoped = || json!([{"resource": "pods", "matchScopes": [exists("PriorityClass")]}]);
        let missing = "insufficient quota to match these scopes: [{PriorityClass Exists []}]";
        assert_eq!(validate(scoped(), json!({}), "high").await, (500, missing.to_owned()));
        assert_eq!(validate(scoped(), json!({}), "").await, exceeded());
        let covering = json!({"scopeSelector": {"matchExpressions": [exists("PriorityClass")]}});
        assert_eq!(validate(scoped(), covering, "high").await, exceeded());
        let missing_resource = json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "ResourceQuotaConfiguration", "limitedResources": [{}]});
        let rejected = plugin(FakeStore::cached(vec![])).configure(Some(missing_resource)).unwrap_err();
        assert_eq!(rejected, "limitedResources[0].resource: Required value");
    }

    #[tokio::test]
    async fn uncached_quota_is_read_from_the_store() {
        let quota = json!({
            "apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "q", "namespace": "new"},
            "spec": {"hard": {"pods": "1"}}, "status": {"hard": {"pods": "1"}, "used": {"pods": "1"}},
        });
        let plugin = plugin(FakeStore::uncached(vec![quota]));
        let pod = json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c"}]}});
        let rejected = validate_pod(&plugin, pod).await.unwrap_err();
        assert!(
            rejected.message.contains("exceeded quota: q, requested: pods=1, used: pods=1, limited: pods=1"),
            "{rejected:?}"
        );
    }
}
