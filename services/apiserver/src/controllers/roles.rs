//! Reconciles the default roles and bindings.
//!
//! An administrator's additions stay, and missing rules are restored unless the auto-update annotation is false. A
//! binding to the wrong role is recreated, since `roleRef` is immutable.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use serde::Deserialize;
use serde_json::{Value, json};
use trireme_kinds::Kind;
use trireme_machinery::status::Status;
use trireme_machinery::{meta, tree};

use super::ensure::{ensure_all, merge_map, remove};
use super::{BootstrapController, ControllerContext};
use crate::auth::policy;
use crate::auth::rbac::{GROUP, PolicyRule, check_covers};
use crate::error::Error;
use crate::types::{Context, Objects};

const AUTOUPDATE: &str = "rbac.authorization.kubernetes.io/autoupdate";
/// The roles, and the bindings of the same names, that belong to the feature gate ClusterTrustBundle.
const TRUST_BUNDLE_ROLES: [&str; 2] =
    ["system:cluster-trust-bundle-discovery", "system:controller:kube-apiserver-serving-clustertrustbundle-publisher"];

/// The controller's health check.
pub(crate) const CHECK_NAME: &str = "poststarthook/rbac/bootstrap-roles";

/// The controller that maintains the default roles and bindings.
pub(crate) struct Roles {
    objects: Arc<dyn Objects>,
    cluster_roles: Arc<Kind>,
    roles: Arc<Kind>,
    cluster_bindings: Arc<Kind>,
    bindings: Arc<Kind>,
    /// Whether the change feed is enabled for a recorder. If not, users have exactly upstream's default permissions.
    has_recorder: bool,
    has_simulator: bool,
    has_trust_bundles: bool,
}

impl Roles {
    /// Creates the controller.
    pub(crate) fn new(deps: &ControllerContext) -> Result<Self, Error> {
        Ok(Self {
            objects: deps.objects.clone(),
            cluster_roles: deps.kind(GROUP, "clusterroles")?,
            roles: deps.kind(GROUP, "roles")?,
            cluster_bindings: deps.kind(GROUP, "clusterrolebindings")?,
            bindings: deps.kind(GROUP, "rolebindings")?,
            has_recorder: deps.config.enable_change_feed,
            has_simulator: deps.config.testing.enable_simulated_nodes,
            has_trust_bundles: deps.config.enabled.gates().cluster_trust_bundle,
        })
    }

    /// Whether this cluster gets the default roles and bindings of this name.
    fn is_wanted(&self, name: &str) -> bool {
        if TRUST_BUNDLE_ROLES.contains(&name) {
            return self.has_trust_bundles;
        }
        self.has_simulator || name != policy::SIMULATOR
    }

    /// Deletes a default binding that refers to the wrong role.
    async fn delete_wrong_binding(&self, kind: &Arc<Kind>, desired: &Value) -> Result<(), Status> {
        let (namespace, name) = (meta::namespace(desired), meta::name(desired));
        let Some(stored) = self.objects.reader().get(kind, namespace, name) else { return Ok(()) };
        let value = stored.value();
        if is_unmanaged(&value) || value["roleRef"] == desired["roleRef"] {
            return Ok(());
        }
        let context = Context::internal(self.health_check_name());
        remove(self.objects.as_ref(), &context, kind, &stored, false).await.map(|_| ())
    }
}

#[async_trait]
impl BootstrapController for Roles {
    fn health_check_name(&self) -> &'static str {
        CHECK_NAME
    }

    fn interval(&self) -> Duration {
        Duration::from_secs(600)
    }

    async fn run(&self) -> Result<(), Status> {
        let policy = policy::roles();
        let roles = policy.iter().filter(|role| self.is_wanted(&role.name)).map(policy::Role::object).map(|object| {
            let kind = if meta::namespace(&object).is_empty() { &self.cluster_roles } else { &self.roles };
            (kind.clone(), object)
        });
        ensure_all(&self.objects, self.health_check_name(), roles.collect(), reconcile_role).await?;
        let bindings: Vec<(Arc<Kind>, Value)> = policy::bindings()
            .iter()
            .filter(|binding| self.has_recorder || !policy::RECORDER_BINDINGS.contains(&binding.name.as_str()))
            .filter(|binding| self.is_wanted(&binding.name))
            .map(policy::Binding::object)
            .map(|object| {
                let kind = if meta::namespace(&object).is_empty() { &self.cluster_bindings } else { &self.bindings };
                (kind.clone(), object)
            })
            .collect();
        for (kind, object) in &bindings {
            self.delete_wrong_binding(kind, object).await?;
        }
        ensure_all(&self.objects, self.health_check_name(), bindings, reconcile_binding).await
    }
}

fn is_unmanaged(object: &Value) -> bool {
    meta::annotation(object, AUTOUPDATE) == Some("false")
}

fn rules(role: &Value) -> Vec<PolicyRule> {
    role.get("rules").and_then(|rules| Vec::deserialize(rules).ok()).unwrap_or_default()
}

fn reconcile_role(desired: &Value, role: &mut Value) {
    if is_unmanaged(role) {
        return;
    }
    merge_map(desired, role, "labels");
    merge_map(desired, role, "annotations");
    if desired.get("aggregationRule").is_some() {
        role["aggregationRule"] = desired["aggregationRule"].clone();
        return;
    }
    let mut current = rules(role);
    let missing: Vec<PolicyRule> =
        rules(desired).into_iter().filter(|rule| check_covers(&current, std::slice::from_ref(rule)).is_err()).collect();
    if !missing.is_empty() {
        current.extend(missing);
        role["rules"] = json!(current);
    }
}

fn reconcile_binding(desired: &Value, binding: &mut Value) {
    if is_unmanaged(binding) {
        return;
    }
    merge_map(desired, binding, "labels");
    merge_map(desired, binding, "annotations");
    for subject in desired["subjects"].as_array().into_iter().flatten() {
        if !tree::items(&binding["subjects"]).any(|existing| existing == subject) {
            tree::push(&mut binding["subjects"], subject.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restores_missing_rules_and_preserves_added_ones() {
        let desired = json!({"metadata": {"labels": {"a": "b"}}, "rules": [{"verbs": ["get"], "apiGroups": [""], "resources": ["pods"]}]});
        let mut role =
            json!({"metadata": {}, "rules": [{"verbs": ["list"], "apiGroups": [""], "resources": ["nodes"]}]});
        reconcile_role(&desired, &mut role);
        assert_eq!(role["rules"].as_array().unwrap().len(), 2);
        let before = role.clone();
        reconcile_role(&desired, &mut role);
        assert_eq!(role, before, "a second run changes nothing");
        let mut unmanaged = json!({"metadata": {"annotations": {AUTOUPDATE: "false"}}, "rules": []});
        reconcile_role(&desired, &mut unmanaged);
        assert!(rules(&unmanaged).is_empty());
    }
}
