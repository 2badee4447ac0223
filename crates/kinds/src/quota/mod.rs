//! Computes the quota usage of objects, for both admission and the quota controller.
//!
//! Every namespaced resource counts under `count/RESOURCE.GROUP`, and older ones also under their own name. [`pods`],
//! [`services`], [`volumes`] (PersistentVolumeClaims) and [`devices`] (ResourceClaims) use more than a count.

mod devices;
mod pods;
mod scopes;
mod services;
mod volumes;

use jiff::Timestamp;
use serde_json::Value;
use trireme_machinery::gvk::GroupResource;
use trireme_machinery::quantity::{Format, Quantity};
use trireme_machinery::resources::{self, Resources};

pub use pods::{is_best_effort, is_terminating};
use scopes::Scope;

/// Core resources that have a limit under their own name.
const LEGACY_COUNTED: [&str; 7] =
    ["configmaps", "persistentvolumeclaims", "pods", "replicationcontrollers", "resourcequotas", "secrets", "services"];
/// Resources that no quota counts, because they are not stored or have never been counted.
const IGNORED_RESOURCES: [&str; 10] = [
    "bindings",
    "componentstatuses",
    "events",
    "events.events.k8s.io",
    "localsubjectaccessreviews.authorization.k8s.io",
    "selfsubjectaccessreviews.authorization.k8s.io",
    "selfsubjectreviews.authentication.k8s.io",
    "selfsubjectrulesreviews.authorization.k8s.io",
    "subjectaccessreviews.authorization.k8s.io",
    "tokenreviews.authentication.k8s.io",
];

/// The context needed to compute an object's usage.
pub trait EvaluatorContext {
    /// The current time.
    fn now(&self) -> Timestamp;
    /// The extended resource name under which Pods request devices of this class.
    fn extended_resource(&self, device_class: &str) -> Option<String>;
    /// Looks up a Pod.
    fn pod(&self, namespace: &str, name: &str) -> Option<Value>;
}

/// The quota evaluator for one resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Evaluator {
    rules: Rules,
    /// The object count limit: `count/deployments.apps`.
    count_limit: String,
    /// Its legacy name: `secrets`.
    legacy_limit: Option<&'static str>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Rules {
    Pods,
    Services,
    VolumeClaims,
    DeviceClaims,
    /// Only the number of objects counts.
    Objects,
}

/// The resources whose objects a limit counts.
#[must_use]
pub fn counted_resources(limit: &str) -> Vec<GroupResource> {
    if let Some(resource) = limit.strip_prefix("count/") {
        let (plural, group) = resource.split_once('.').unwrap_or((resource, ""));
        let resource = GroupResource::new(group, plural);
        return Evaluator::of(&resource).map(|_| resource).into_iter().collect();
    }
    let legacy = LEGACY_COUNTED.iter().map(|plural| GroupResource::new("", *plural));
    let candidates = legacy.chain([GroupResource::new("resource.k8s.io", "resourceclaims")]);
    candidates
        .filter(|resource| Evaluator::of(resource).is_some_and(|evaluator| evaluator.matches_limit(limit)))
        .collect()
}

// === impl Evaluator ===

impl Evaluator {
    /// The evaluator for a resource; `None` if no quota counts it.
    #[must_use]
    pub fn of(resource: &GroupResource) -> Option<Self> {
        let full_name = resource.to_string();
        if IGNORED_RESOURCES.contains(&full_name.as_str()) {
            return None;
        }
        let rules = match full_name.as_str() {
            "pods" => Rules::Pods,
            "services" => Rules::Services,
            "persistentvolumeclaims" => Rules::VolumeClaims,
            "resourceclaims.resource.k8s.io" => Rules::DeviceClaims,
            _ => Rules::Objects,
        };
        let legacy_limit = LEGACY_COUNTED.iter().find(|name| **name == full_name).copied();
        Some(Self { rules, count_limit: format!("count/{full_name}"), legacy_limit })
    }

    /// Whether a limit of this name counts its objects.
    #[must_use]
    pub fn matches_limit(&self, limit: &str) -> bool {
        limit == self.count_limit
            || self.legacy_limit == Some(limit)
            || match self.rules {
                Rules::Pods => pods::applies_to(limit),
                Rules::Services => services::applies_to(limit),
                Rules::VolumeClaims => volumes::applies_to(limit),
                Rules::DeviceClaims => devices::applies_to(limit),
                Rules::Objects => false,
            }
    }

    /// Whether the object matches every scope of the quota.
    #[must_use]
    pub fn is_in_scope(&self, quota: &Value, object: &Value) -> bool {
        scopes::all(&quota["spec"]).all(|scope| self.matches_scope(&scope, object))
    }

    /// The scopes in a quota's spec that match the object, each with its name and its Go representation.
    #[must_use]
    pub fn scopes(&self, spec: &Value, object: &Value) -> Vec<(String, String)> {
        let matching = scopes::all(spec).filter(|scope| self.matches_scope(scope, object));
        matching.map(|scope| (scope.name.to_owned(), scope.to_string())).collect()
    }

    fn matches_scope(&self, scope: &Scope<'_>, object: &Value) -> bool {
        match self.rules {
            Rules::Pods => pods::matches_scope(scope, object),
            Rules::VolumeClaims => volumes::matches_scope(scope, object),
            _ => false,
        }
    }

    /// The object's usage, by limit.
    #[must_use]
    pub fn usage(&self, object: &Value, ctx: &dyn EvaluatorContext) -> Resources {
        let mut usage = Resources::from([(self.count_limit.clone(), count_quantity(1))]);
        if self.rules == Rules::Pods && !pods::is_charged(object, ctx.now()) {
            return usage;
        }
        usage.extend(self.legacy_limit.map(|name| (name.to_owned(), count_quantity(1))));
        match self.rules {
            Rules::Pods => usage.extend(pods::usage(object)),
            Rules::Services => usage.extend(services::usage(&object["spec"])),
            Rules::VolumeClaims => usage.extend(volumes::usage(object)),
            Rules::DeviceClaims => usage.extend(devices::usage(object, ctx)),
            Rules::Objects => {}
        }
        usage
    }

    /// The total usage of these objects for each of the quota's limits that count them.
    #[must_use]
    pub fn used(
        &self,
        quota: &Value,
        objects: impl IntoIterator<Item = Value>,
        ctx: &dyn EvaluatorContext,
    ) -> Resources {
        let limits = quota["spec"]["hard"].as_object().into_iter().flatten().map(|(limit, _)| limit);
        let mut used: Resources =
            limits.filter(|limit| self.matches_limit(limit)).map(|limit| (limit.clone(), Quantity::zero())).collect();
        for object in objects.into_iter().filter(|object| self.is_in_scope(quota, object)) {
            for (limit, amount) in self.usage(&object, ctx) {
                if let Some(sum) = used.get_mut(&limit) {
                    *sum = sum.add(&amount);
                }
            }
        }
        used
    }

    /// The resources that these limits require but the object does not specify: `limits.memory for: a,b; requests.cpu
    /// for: a`.
    #[must_use]
    pub fn missing(&self, limits: &[&str], object: &Value) -> Option<String> {
        if self.rules == Rules::Pods { pods::missing_resources(limits, &object["spec"]) } else { None }
    }
}

fn count_quantity(count: usize) -> Quantity {
    Quantity::from_value(i64::try_from(count).unwrap_or(i64::MAX), Format::DecimalSi)
}

fn amount(amounts: &Value, name: &str) -> Option<Quantity> {
    resources::parse(&amounts[name])
}

#[cfg(test)]
mod tests;
