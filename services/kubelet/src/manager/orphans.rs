//! Cleans up after Pods that no source has, such as those that were deleted while the kubelet was down.

use super::Manager;
use crate::cri::{Cri, names};
use crate::desired::Desired;
use crate::error::Result;
use crate::model::view;
use actix::{ActorFutureExt as _, AsyncContext as _, Context, Handler, Message, WrapFuture as _};
use k8s_openapi::api::core::v1::{Pod, PodSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use trireme_service::tasks;
use trireme_telemetry::Cause;

/// How often the manager looks for orphans while no container changes and no Pod is removed.
const SEARCH_INTERVAL: Duration = Duration::from_secs(20);

/// The Pods that have sandboxes or containers in the runtime, by UID.
struct Orphans(HashMap<String, Pod>);

impl Message for Orphans {
    type Result = ();
}

impl Handler<Orphans> for Manager {
    type Result = ();

    fn handle(&mut self, Orphans(mut pods): Orphans, ctx: &mut Self::Context) {
        self.listing_orphans = false;

        // A Pod's claims are prepared before the runtime knows it.
        for (uid, namespace, name) in self.host.claims.iter().flat_map(|claims| claims.users()) {
            pods.entry(uid.clone()).or_insert_with(|| orphan(uid, Some(namespace), Some(name)));
        }

        // Only workers change the runtime, so an orphan gets one, as if it had just been deleted.
        for (uid, pod) in pods {
            if !self.entries.contains_key(&uid) {
                tracing::info!(pod = view::formatted(&pod), "stopping an orphaned Pod");
                self.start_worker(Desired { gone: true, ..Desired::new(Arc::new(pod), Cause::default()) });
            }
        }

        self.sweep(ctx);
    }
}

impl Manager {
    /// Starts to list the runtime's Pods, unless that was done recently and nothing has changed since.
    pub(super) fn search_for_orphans_if_due(&mut self, ctx: &mut Context<Self>) {
        if self.last_orphan_search.is_some_and(|at| at.elapsed() < SEARCH_INTERVAL) {
            return;
        }
        self.listing_orphans = true;
        self.last_orphan_search = Some(Instant::now());

        let cri = self.host.cri.clone();
        let listing = async move { pods_in_runtime(&cri).await };
        ctx.spawn(listing.into_actor(self).map(|found, manager, ctx| match found {
            Ok(pods) => ctx.notify(Orphans(pods)),
            Err(error) => {
                manager.listing_orphans = false;
                manager.last_orphan_search = None;
                tracing::debug!(%error, "failed to search the runtime for orphans");
            }
        }));
    }

    /// Removes the directories and cgroups of unknown Pods in the background.
    fn sweep(&mut self, ctx: &mut Context<Self>) {
        if !self.sweeping.is_empty() {
            return; // The last sweep is still running.
        }

        // They are listed synchronously, so that the lists cannot include those of a Pod that arrives later.
        let mut directories = self.host.volumes.pods();
        directories.retain(|uid| !self.entries.contains_key(uid));
        let cgroups = self.host.cgroups.orphans(|uid: &str| self.entries.contains_key(uid));

        // A Pod that arrives with one of these UIDs is deferred, so that its new files are not removed.
        self.sweeping = directories.iter().cloned().chain(cgroups.keys().cloned()).collect();
        if self.sweeping.is_empty() {
            return;
        }

        // Whatever cannot be removed is found again by a later sweep.
        let host = self.host.clone();
        let removal = async move {
            for uid in directories {
                if let Err(error) = host.volume_manager.tear_down(&uid).await {
                    tracing::info!(%error, uid, "failed to remove the directory of an orphaned Pod");
                }
            }

            let removal = tasks::blocking(move || {
                for path in cgroups.into_values().flatten() {
                    if let Err(error) = host.cgroups.remove_at(&path) {
                        tracing::debug!(%error, "failed to remove an orphaned cgroup");
                    }
                }
            });
            removal.await
        };

        ctx.spawn(removal.into_actor(self).map(|outcome, manager, _| {
            if let Err(error) = outcome {
                tracing::error!(%error, "failed to clean up after orphaned Pods");
            }

            // The next housekeeping searches again, and the deferred Pods can start now.
            manager.sweeping.clear();
            manager.last_orphan_search = None;
            for (pod, cause) in std::mem::take(&mut manager.deferred) {
                manager.upsert(pod, cause);
            }
        }));
    }
}

/// The Pods that have sandboxes or containers in the runtime, reconstructed from their labels.
async fn pods_in_runtime(cri: &Cri) -> Result<HashMap<String, Pod>> {
    let (sandboxes, containers) = tokio::try_join!(cri.list_pod_sandboxes(None), cri.list_containers(None))?;
    let sandbox_labels = sandboxes.into_iter().map(|sandbox| sandbox.labels);
    let container_labels = containers.into_iter().map(|container| container.labels);

    let mut pods = HashMap::new();
    for labels in sandbox_labels.chain(container_labels) {
        // Without this label, it was not created by a kubelet.
        let Some(uid) = labels.get(names::POD_UID) else { continue };

        let namespace = labels.get(names::POD_NAMESPACE).cloned();
        let name = labels.get(names::POD_NAME).cloned();
        pods.insert(uid.clone(), orphan(uid.clone(), namespace, name));
    }
    Ok(pods)
}

/// A Pod of which only the identity is known.
fn orphan(uid: String, namespace: Option<String>, name: Option<String>) -> Pod {
    let metadata = ObjectMeta { name, namespace, uid: Some(uid), ..ObjectMeta::default() };
    Pod { metadata, spec: Some(PodSpec::default()), status: None }
}
