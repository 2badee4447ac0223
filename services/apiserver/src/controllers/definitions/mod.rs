//! Accepts the names of CustomResourceDefinitions before their kinds are served, and finalizes deleted ones.

mod finalizer;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use serde_json::Value;
use tokio_util::task::AbortOnDropHandle;
use trireme_kinds::{CLEANUP_FINALIZER, Kind, custom};
use trireme_machinery::status::Status;
use trireme_machinery::{meta, time};

use super::ensure::ignore_not_found;
use super::{BootstrapController, ControllerContext};
use crate::error::Error;
use crate::types::{Context, Objects};
use finalizer::Finalizer;
use trireme_service::tasks;

const CHECK_NAME: &str = "poststarthook/start-apiextensions-controllers";

/// The controller that maintains CRDs.
pub(crate) struct Definitions {
    objects: Arc<dyn Objects>,
    kind: Arc<Kind>,
    /// The CRD snapshot ID at the last successful run.
    synced_snapshot: AtomicU64,
    /// One task per terminating CRD, by uid, so that a slow or stuck one blocks nothing else.
    finalizers: Mutex<HashMap<String, AbortOnDropHandle<()>>>,
}

impl Definitions {
    /// Creates the controller.
    pub(crate) fn new(deps: &ControllerContext) -> Result<Self, Error> {
        let kind = deps.kind("apiextensions.k8s.io", "customresourcedefinitions")?;
        Ok(Self {
            objects: deps.objects.clone(),
            kind,
            synced_snapshot: AtomicU64::new(u64::MAX),
            finalizers: Mutex::default(),
        })
    }

    /// Runs a finalizer task for exactly those CRDs that need one.
    fn sync_finalizers(&self, crds: &[Value]) {
        let mut running = self.finalizers.lock();
        let mut previous = std::mem::take(&mut *running);
        for definition in
            crds.iter().filter(|crd| meta::is_deleting(crd) && meta::has_finalizer(crd, CLEANUP_FINALIZER))
        {
            let uid = meta::uid(definition);
            let task = previous.remove(uid).filter(|task| !task.is_finished()).unwrap_or_else(|| {
                let finalizer = Finalizer::new(self.objects.clone(), self.kind.clone(), definition);
                AbortOnDropHandle::new(tasks::detach(finalizer.run()))
            });
            running.insert(uid.to_owned(), task);
        }
    }

    /// Updates the status of one CRD, in `crds` and in the store. Later CRDs see its names as taken even if the write
    /// fails, since it may still have committed.
    async fn sync_status(&self, crds: &mut [Value], index: usize) -> Result<(), Status> {
        let context = Context::internal(CHECK_NAME);
        let now = time::format(context.now);
        let mut updated = crds[index].clone();
        custom::compute_status(&mut updated, crds, &now);
        if updated["status"] == crds[index]["status"] {
            return Ok(());
        }
        crds[index] = updated;
        let mut change = |definition: &mut Value| {
            custom::compute_status(definition, crds, &now);
            Ok(())
        };
        let name = meta::name(&crds[index]);
        crds[index] = self.objects.update(&context, &self.kind, "", name, "status", &mut change).await?.value();
        Ok(())
    }
}

#[async_trait]
impl BootstrapController for Definitions {
    fn health_check_name(&self) -> &'static str {
        CHECK_NAME
    }

    fn health_check_names(&self) -> Vec<&'static str> {
        vec![
            "poststarthook/start-apiextensions-informers",
            self.health_check_name(),
            "poststarthook/crd-informer-synced",
        ]
    }

    fn interval(&self) -> Duration {
        Duration::from_secs(5)
    }

    fn watched_kind(&self) -> Option<&Kind> {
        Some(&self.kind)
    }

    fn blocks_readiness(&self) -> bool {
        false
    }

    async fn run(&self) -> Result<(), Status> {
        let reader = self.objects.reader();
        let snapshot_id = reader.snapshot_id(&self.kind);
        if self.synced_snapshot.load(Ordering::Relaxed) == snapshot_id {
            return Ok(());
        }
        // The oldest CRD wins a name conflict, so that a replica that has not seen the newer one yet decides the same
        // way.
        let mut stored = reader.list(&self.kind, None);
        stored.sort_by_key(|stored| stored.revision);
        let mut crds: Vec<Value> = stored.iter().map(|stored| stored.value()).collect();
        self.sync_finalizers(&crds);
        let mut outcome = Ok(());
        for index in 0..crds.len() {
            outcome = outcome.and(ignore_not_found(self.sync_status(&mut crds, index).await));
        }
        outcome.inspect(|()| self.synced_snapshot.store(snapshot_id, Ordering::Relaxed))
    }
}
