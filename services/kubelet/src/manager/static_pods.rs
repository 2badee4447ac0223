//! Follows the static Pods, which come from manifests, and their mirror Pods, which show them in the API.

use super::{FromFiles, Manager};
use crate::mirror::key;
use crate::model::view;
use actix::{ActorFutureExt as _, AsyncContext as _, Context, Handler, WrapFuture as _};
use k8s_openapi::api::core::v1::Pod;
use std::collections::HashSet;
use std::sync::Arc;
use trireme_telemetry::Cause;

impl Handler<FromFiles> for Manager {
    type Result = ();

    fn handle(&mut self, FromFiles(pods): FromFiles, ctx: &mut Self::Context) {
        // The message has all static Pods, so any other has lost its manifest. A changed manifest has a new UID.
        let current: HashSet<&str> = pods.iter().map(|pod| view::uid(pod)).collect();
        let removed: Vec<String> = self
            .entries
            .iter()
            .filter(|(uid, entry)| view::is_static(&entry.desired.borrow().pod) && !current.contains(uid.as_str()))
            .map(|(uid, _)| uid.clone())
            .collect();
        for uid in removed {
            self.on_pod_deleted(&uid, Cause::default());
        }

        for pod in pods {
            self.upsert(pod, Cause::default());
        }

        self.files_ready = true;
        self.sync_mirrors(ctx);
    }
}

impl Manager {
    /// Whether this is the UID of a static Pod's mirror Pod, by which clients of the API know the Pod.
    pub(super) fn has_mirror_uid(&self, pod: &Pod, uid: &str) -> bool {
        self.mirrors.get(&key(pod)).is_some_and(|mirror| view::uid(mirror) == uid)
    }

    /// Records a mirror Pod that was added or changed.
    pub(super) fn set_mirror(&mut self, mirror: Arc<Pod>, ctx: &mut Context<Self>) {
        let previous = self.mirrors.insert(key(&mirror), mirror.clone());
        if previous.as_deref() != Some(&*mirror) {
            self.on_mirror_changed(&mirror, ctx);
        }
    }

    /// Records that a mirror Pod was deleted.
    pub(super) fn remove_mirror(&mut self, mirror: &Pod, ctx: &mut Context<Self>) {
        if self.mirrors.remove(&key(mirror)).is_some() {
            self.on_mirror_changed(mirror, ctx);
        }
    }

    /// Tells the worker of a static Pod where to report its status now, and replaces the mirror Pod if that is needed.
    fn on_mirror_changed(&mut self, mirror: &Pod, ctx: &mut Context<Self>) {
        let mirror_key = key(mirror);
        let current = self.mirrors.get(&mirror_key);

        for entry in self.entries.values() {
            // The borrow must end before the state is modified.
            let is_mirrored = {
                let desired = entry.desired.borrow();
                view::is_static(&desired.pod) && key(&desired.pod) == mirror_key
            };
            if is_mirrored {
                entry.desired.send_modify(|desired| desired.mirror = current.cloned());
                entry.trigger_sync();
            }
        }

        self.sync_mirrors(ctx);
    }

    /// Creates and deletes mirror Pods to match the static Pods.
    pub(super) fn sync_mirrors(&mut self, ctx: &mut Context<Self>) {
        if !self.has_read_all_sources() {
            return;
        }

        for work in self.mirror_manager.plan(&self.static_pods(), &self.mirrors) {
            ctx.spawn(work.into_actor(self).map(|key, manager, ctx| {
                if manager.mirror_manager.done(&key) {
                    manager.sync_mirrors(ctx);
                }
            }));
        }
    }

    fn static_pods(&self) -> Vec<Arc<Pod>> {
        let all = self.all_desired();
        all.filter(|desired| view::is_static(&desired.pod) && !desired.gone).map(|desired| desired.pod).collect()
    }
}
