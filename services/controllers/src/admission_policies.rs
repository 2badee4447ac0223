//! Type-checks the expressions of ValidatingAdmissionPolicies, and reports warnings in their status.

use std::sync::Arc;

use k8s_openapi::api::admissionregistration::v1::ValidatingAdmissionPolicy;
use serde_json::{Value, json};
use trireme_client::{
    Action, Api, Client, Controller, DynObject, ListParams, Object, ObjectKey, Patch, PatchParams, ReconcileError,
    Reconciler, Store,
};
use trireme_kinds::{Registry, custom, typing};
use trireme_machinery::infallible;

use crate::cluster::Cluster;

const NAME: &str = "validatingadmissionpolicy-status";

struct Policies {
    client: Client,
    policies: Store<ValidatingAdmissionPolicy>,
    definitions: Api<DynObject>,
}

/// Builds the controller and its reconciler.
pub(crate) fn controller(cluster: &Cluster) -> (Controller, Arc<dyn Reconciler>) {
    let policies = cluster.admission_policies();
    let controller = cluster.leader_controller(NAME).watch(&policies, |policy| vec![policy.key()]);
    let reconciler =
        Policies { client: cluster.client.clone(), policies: policies.store(), definitions: cluster.crd_api() };
    (controller, Arc::new(reconciler))
}

/// Whether the status reflects the policy's current generation.
fn is_status_current(policy: &ValidatingAdmissionPolicy) -> bool {
    let observed_generation = policy.status.as_ref().and_then(|status| status.observed_generation);
    observed_generation.unwrap_or_default() >= policy.metadata.generation.unwrap_or_default()
}

impl Policies {
    /// The built-in kinds, plus the custom kinds of every group that the policy refers to.
    async fn kinds(&self, policy: &Value) -> Result<Registry, ReconcileError> {
        let mut kinds = Registry::builtin().clone();
        let groups = typing::groups(policy);
        if groups.iter().all(|group| group == "*" || kinds.has_group(group)) {
            return Ok(kinds);
        }
        // CRDs are large and policies rarely change, so they are not cached.
        for definition in self.definitions.list(&ListParams::default()).await?.items {
            let is_referenced =
                definition.value()["spec"]["group"].as_str().is_some_and(|group| groups.iter().any(|g| g == group));
            let defined = if is_referenced { custom::define(definition.value()) } else { None };
            defined.into_iter().flat_map(|defined| defined.served).for_each(|kind| kinds.insert(kind));
        }
        Ok(kinds)
    }
}

/// Computes a policy's `status.typeChecking`.
fn status(policy: &Value, kinds: &Registry, generation: i64) -> Value {
    let warnings = typing::warnings(policy, kinds).into_iter();
    let warnings: Vec<Value> =
        warnings.map(|warning| json!({"fieldRef": warning.field, "warning": warning.text})).collect();
    let type_checking = if warnings.is_empty() { json!({}) } else { json!({"expressionWarnings": warnings}) };
    json!({"observedGeneration": generation, "typeChecking": type_checking})
}

#[async_trait::async_trait]
impl Reconciler for Policies {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let Some(policy) = self.policies.get(key).filter(|policy| !is_status_current(policy)) else {
            return Ok(Action::Done);
        };
        let generation = policy.metadata.generation.unwrap_or_default();
        let policy = infallible::to_value(&*policy);
        let kinds = self.kinds(&policy).await?;
        let applied = json!({
            "apiVersion": "admissionregistration.k8s.io/v1",
            "kind": "ValidatingAdmissionPolicy",
            "metadata": {"name": key.name},
            "status": status(&policy, &kinds, generation),
        });
        let (api, params) = (self.client.api::<ValidatingAdmissionPolicy>(), PatchParams::apply(NAME));
        match api.patch_status(&key.name, &params, &Patch::Apply(applied)).await {
            Err(error) if error.is_not_found() => Ok(Action::Done),
            other => other.map(|_| Action::Done).map_err(Into::into),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn policy(generation: i64, observed_generation: Option<i64>) -> ValidatingAdmissionPolicy {
        let rule =
            json!({"apiGroups": ["apps"], "apiVersions": ["v1"], "operations": ["*"], "resources": ["deployments"]});
        serde_json::from_value(json!({
            "metadata": {"name": "p", "generation": generation},
            "spec": {"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": "object.spec.replicas < '1'"}]},
            "status": {"observedGeneration": observed_generation},
        }))
        .unwrap()
    }

    #[test]
    fn a_policy_is_checked_once_per_generation() {
        let current =
            [policy(1, None), policy(2, Some(1)), policy(2, Some(2))].map(|policy| is_status_current(&policy));
        assert_eq!(current, [false, false, true]);
    }

    #[test]
    fn type_errors_are_reported_in_the_status() {
        let mut policy = serde_json::to_value(policy(1, None)).unwrap();
        let reported = status(&policy, Registry::builtin(), 1);
        let warning = &reported["typeChecking"]["expressionWarnings"][0];
        assert_eq!(warning["fieldRef"], "spec.validations[0].expression");
        assert!(warning["warning"].as_str().unwrap().starts_with("apps/v1, Kind=Deployment: ERROR: "), "{warning}");
        policy["spec"]["validations"][0]["expression"] = json!("object.spec.replicas < 1");
        let expected = json!({"observedGeneration": 3, "typeChecking": {}});
        assert_eq!(status(&policy, Registry::builtin(), 3), expected);
    }
}
