//! Protects PersistentVolumes that are bound to a claim.

use std::sync::Arc;

use k8s_openapi::api::core::v1::PersistentVolume;
use trireme_client::{Action, Client, Controller, Object, ObjectKey, ReconcileError, Reconciler, Store};

use super::{needs_update, plan, write};
use crate::cluster::Cluster;

const NAME: &str = "persistentvolume-protection";
const FINALIZER: &str = "kubernetes.io/pv-protection";

struct Volumes {
    client: Client,
    volumes: Store<PersistentVolume>,
}

/// Builds the controller and its reconciler.
pub(crate) fn controller(cluster: &Cluster) -> (Controller, Arc<dyn Reconciler>) {
    let volumes = cluster.volumes();
    let controller = cluster
        .leader_controller(NAME)
        .watch(&volumes, |volume| if needs_update(volume, FINALIZER) { vec![volume.key()] } else { Vec::new() });
    let reconciler = Volumes { client: cluster.client.clone(), volumes: volumes.store() };
    (controller, Arc::new(reconciler))
}

/// Whether the volume's phase, which the binder sets, is `Bound`.
fn is_bound(volume: &PersistentVolume) -> bool {
    volume.status.as_ref().and_then(|s| s.phase.as_deref()) == Some("Bound")
}

#[async_trait::async_trait]
impl Reconciler for Volumes {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let Some(volume) = self.volumes.get(key) else { return Ok(Action::Done) };
        if let Some(action) = plan(&*volume, FINALIZER, || is_bound(&volume)) {
            write(&self.client.api(), &*volume, FINALIZER, action).await?;
        }
        Ok(Action::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protection::FinalizerAction;
    use serde_json::json;

    #[test]
    fn only_a_bound_volume_is_protected() {
        let action = |phase: Option<&str>| {
            let volume: PersistentVolume = serde_json::from_value(json!({
                "metadata": {"name": "v", "deletionTimestamp": "2026-01-01T00:00:00Z", "finalizers": [FINALIZER]},
                "status": {"phase": phase},
            }))
            .unwrap();
            plan(&volume, FINALIZER, || is_bound(&volume))
        };
        assert_eq!(action(Some("Bound")), None);
        for phase in [None, Some("Available"), Some("Released"), Some("Failed")] {
            assert_eq!(action(phase), Some(FinalizerAction::Remove), "{phase:?}");
        }
    }
}
