//! Fills in the rules of ClusterRoles that have an `aggregationRule`.

use std::sync::Arc;

use k8s_openapi::api::rbac::v1::{ClusterRole, PolicyRule};
use serde_json::json;
use trireme_client::{
    Action, Client, Controller, Object, ObjectKey, Patch, PatchParams, ReconcileError, Reconciler, Store,
};
use trireme_machinery::labels::Selector;

use crate::cluster::Cluster;
use crate::common::selector;

struct Aggregation {
    client: Client,
    roles: Store<ClusterRole>,
}

pub(crate) fn controller(cluster: &Cluster) -> (Controller, Arc<dyn Reconciler>) {
    let roles = cluster.cluster_roles();
    let role_store = roles.store();
    let controller = cluster.leader_controller("clusterrole-aggregation").watch(&roles, move |changed| {
        let affected = role_store
            .list()
            .into_iter()
            .filter(|role| selectors(role).any(|s| role.uid() == changed.uid() || s.matches(&changed.metadata.labels)));
        affected.map(|role| role.key()).collect()
    });
    (controller, Arc::new(Aggregation { client: cluster.client.clone(), roles: roles.store() }))
}

fn selectors(role: &ClusterRole) -> impl Iterator<Item = Selector> {
    role.aggregation_rule.iter().flat_map(|rule| rule.cluster_role_selectors.iter().flatten()).map(selector::from_typed)
}

/// The distinct rules of the selected roles, ordered by selector and then by role name.
fn aggregate(role: &ClusterRole, mut others: Vec<Arc<ClusterRole>>) -> Vec<PolicyRule> {
    others.retain(|other| other.metadata.name != role.metadata.name);
    others.sort_by(|a, b| a.metadata.name.cmp(&b.metadata.name));
    let mut rules = Vec::new();
    for selector in selectors(role) {
        for rule in others
            .iter()
            .filter(|other| selector.matches(&other.metadata.labels))
            .flat_map(|other| other.rules.iter().flatten())
        {
            if !rules.contains(rule) {
                rules.push(rule.clone());
            }
        }
    }
    rules
}

#[async_trait::async_trait]
impl Reconciler for Aggregation {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let Some(role) = self.roles.get(key).filter(|role| role.aggregation_rule.is_some()) else {
            return Ok(Action::Done);
        };
        let rules = aggregate(&role, self.roles.list());
        if rules != role.rules.as_deref().unwrap_or_default() {
            // The UID keeps the apply from recreating a role that was just deleted.
            let metadata =
                json!({"name": key.name, "uid": role.uid(), "resourceVersion": role.metadata.resource_version});
            let patch = json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": metadata, "rules": rules});
            let params = PatchParams { force: true, ..PatchParams::apply("clusterrole-aggregation-controller") };
            self.client.api::<ClusterRole>().patch(&key.name, &params, &Patch::Apply(patch)).await?;
        }
        Ok(Action::Done)
    }
}
