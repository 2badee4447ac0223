//! Deletes expired bootstrap tokens.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Secret;
use trireme_client::{
    Action, Client, Clock, Controller, DeleteParams, Object, ObjectKey, ReconcileError, Reconciler, Store,
};

use super::remaining_lifetime;
use crate::cluster::Cluster;

const NAME: &str = "token-cleaner";

struct Cleaner {
    client: Client,
    tokens: Store<Secret>,
    clock: Clock,
}

/// Builds the controller and its reconciler.
pub(crate) fn controller(cluster: &Cluster) -> (Controller, Arc<dyn Reconciler>) {
    let tokens = cluster.bootstrap_tokens();
    let controller = cluster.leader_controller(NAME).watch(&tokens, |token| vec![token.key()]);
    let reconciler = Cleaner { client: cluster.client.clone(), tokens: tokens.store(), clock: cluster.clock.clone() };
    (controller, Arc::new(reconciler))
}

#[async_trait::async_trait]
impl Reconciler for Cleaner {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let Some(token) = self.tokens.get(key) else { return Ok(Action::Done) };
        match remaining_lifetime(&token, self.clock.now()) {
            None => return Ok(Action::Done),
            Some(remaining) if !remaining.is_zero() => return Ok(Action::RequeueAfter(remaining)),
            Some(_) => {}
        }
        let tokens = self.client.namespaced::<Secret>(&key.namespace);
        match tokens.delete(&key.name, &DeleteParams::uid(token.uid())).await {
            // It was already deleted or replaced.
            Err(error) if error.is_not_found() || error.is_conflict() => Ok(Action::Done),
            other => other.map(|_| Action::Done).map_err(Into::into),
        }
    }
}
