//! The configured webhooks, in the order in which they are called.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use trireme_kinds::Kind;
use trireme_kinds::admission::Environment;
use trireme_machinery::{meta, tree};

use super::super::expressions::Conditions;
use super::super::matching::Criteria;
use crate::types::{Derived, Objects};
use crate::webhooks::Target;

/// A webhook.
#[derive(Debug)]
pub(super) struct Webhook {
    /// Its name, which need not be unique.
    pub(super) name: String,
    /// The name of its configuration.
    pub(super) configuration: String,
    /// Its unique ID.
    pub(super) id: String,
    /// The writes that it matches.
    pub(super) criteria: Result<Criteria, String>,
    /// Its address.
    pub(super) target: Result<Target, String>,
    /// The AdmissionReview versions that it supports, in order of preference.
    pub(super) review_versions: Vec<String>,
    /// Its declared `sideEffects`.
    pub(super) side_effects: Option<String>,
    /// Whether writes proceed if the call fails.
    pub(super) fail_open: bool,
    /// The call timeout.
    pub(super) timeout: Option<Duration>,
    /// Whether it is reinvoked after later changes to the object.
    pub(super) reinvoke_if_needed: bool,
    /// Its `matchConditions`.
    pub(super) conditions: Conditions,
}

/// The webhooks of all configurations of a kind.
pub(super) struct WebhookSource {
    objects: Arc<dyn Objects>,
    kind: Arc<Kind>,
    cache: Derived<Arc<[Webhook]>, 1>,
}

// === impl WebhookSource ===

impl WebhookSource {
    pub(super) fn new(objects: Arc<dyn Objects>, kind: Arc<Kind>) -> Self {
        Self { objects, kind, cache: Derived::default() }
    }

    /// Whether match conditions may be evaluated for the resource, or have yet to be compiled.
    pub(super) fn is_costly(&self, resource: &str) -> bool {
        let reader = self.objects.reader();
        let may_evaluate = |webhook: &Webhook| {
            !webhook.conditions.is_empty() && webhook.criteria.as_ref().is_ok_and(|rules| rules.may_match(resource))
        };
        let matched = self.cache.peek(reader, [&self.kind], |webhooks| webhooks.iter().any(may_evaluate));
        matched.unwrap_or_else(|| !reader.list(&self.kind, None).is_empty())
    }

    /// Whether a webhook may be called for the resource.
    pub(super) fn may_match(&self, resource: &str) -> bool {
        self.current().iter().any(|webhook| webhook.criteria.as_ref().is_ok_and(|rules| rules.may_match(resource)))
    }

    /// The current webhooks, ordered by configuration name and then by position in the configuration.
    pub(super) fn current(&self) -> Arc<[Webhook]> {
        let reader = self.objects.reader();
        self.cache.get(reader, [&self.kind], |_| {
            let mut configurations = reader.list(&self.kind, None);
            configurations.sort_by(|a, b| a.name.cmp(&b.name));
            configurations.iter().flat_map(|stored| Webhook::from_configuration(&stored.value())).collect()
        })
    }
}

// === impl Webhook ===

impl Webhook {
    /// The webhooks of one configuration.
    fn from_configuration(configuration: &Value) -> Vec<Self> {
        let mut seen: HashMap<&str, usize> = HashMap::new();
        let webhooks = configuration["webhooks"].as_array().into_iter().flatten();
        webhooks
            .map(|webhook| {
                let name = webhook["name"].as_str().unwrap_or_default();
                let occurrence = seen.entry(name).or_default();
                let id = format!("{}/{name}/{occurrence}", meta::name(configuration));
                *occurrence += 1;
                Self::from_value(webhook, meta::name(configuration), id)
            })
            .collect()
    }

    fn from_value(webhook: &Value, configuration: &str, id: String) -> Self {
        let fail_open = webhook["failurePolicy"] == "Ignore";
        Self {
            name: webhook["name"].as_str().unwrap_or_default().to_owned(),
            configuration: configuration.to_owned(),
            id,
            criteria: Criteria::from_webhook(webhook).map_err(|error| error.to_string()),
            target: Target::from_client_config(&webhook["clientConfig"]),
            review_versions: tree::texts(webhook, &["admissionReviewVersions"]),
            side_effects: webhook["sideEffects"].as_str().map(str::to_owned),
            fail_open,
            timeout: webhook["timeoutSeconds"].as_u64().map(Duration::from_secs),
            reinvoke_if_needed: webhook["reinvocationPolicy"] == "IfNeeded",
            conditions: Conditions::compile(
                &webhook["matchConditions"],
                &Environment::new(false).with_authorizer(),
                fail_open,
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use trireme_kinds::Registry;

    use super::super::super::testing::FakeStore;
    use super::*;

    #[test]
    fn webhooks_are_ordered_by_configuration_name_and_position() {
        let configuration = |name: &str, webhooks: &[&str]| {
            let webhooks: Vec<Value> = webhooks.iter().map(|name| json!({"name": name})).collect();
            json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": "MutatingWebhookConfiguration",
                "metadata": {"name": name}, "webhooks": webhooks})
        };
        let store = FakeStore::cached(vec![configuration("b", &["z", "a", "z"]), configuration("a", &["m"])]);
        let kind = Registry::builtin()
            .by_resource("admissionregistration.k8s.io", "v1", "mutatingwebhookconfigurations")
            .unwrap();
        let source = WebhookSource::new(store, kind);
        let ids: Vec<String> = source.current().iter().map(|webhook| webhook.id.clone()).collect();
        assert_eq!(ids, ["a/m/0", "b/z/0", "b/a/0", "b/z/1"]);
    }
}
