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
use trireme_kinds::{CLEANUP, Kind, custom};
use trireme_machinery::status::Status;
use trireme_machinery::{meta, time};

use super::ensure::unless_gone;
use super::{BootstrapController, ControllerContext};
use crate::contract::{Context, Objects};
use crate::error::Error;
use finalizer::Finalizer;

const CHECK: &str = "poststarthook/start-apiextensions-controllers";

/// The controller that maintains CRDs.
pub(crate) struct Definitions {
    objects: Arc<dyn Objects>,
    kind: Arc<Kind>,
    /// The CRD edition at the last run that had nothing to do.
    done: AtomicU64,
    /// One task per terminating CRD, by uid, so that a slow or stuck one blocks nothing else.
    finalizers: Mutex<HashMap<String, AbortOnDropHandle<()>>>,
}

impl Definitions {
    /// Creates the controller.
    pub(crate) fn new(deps: &ControllerContext) -> Result<Self, Error> {
        let kind = deps.kind("apiextensions.k8s.io", "customresourcedefinitions")?;
        Ok(Self { objects: deps.objects.clone(), kind, done: AtomicU64::new(u64::MAX), finalizers: Mutex::default() })
    }

    /// Runs a finalizer task for exactly those CRDs that need one.
    fn finalize(&self, all: &[Value]) {
        let mut running = self.finalizers.lock();
        let mut before = std::mem::take(&mut *running);
        for definition in all.iter().filter(|one| meta::is_deleting(one) && meta::has_finalizer(one, CLEANUP)) {
            let uid = meta::uid(definition);
            let task = before.remove(uid).filter(|task| !task.is_finished()).unwrap_or_else(|| {
                let finalizer = Finalizer::new(self.objects.clone(), self.kind.clone(), definition);
                AbortOnDropHandle::new(tokio::spawn(finalizer.run()))
            });
            running.insert(uid.to_owned(), task);
        }
    }

    /// Updates the status of one CRD, in `all` and in the store. Later CRDs see its names as taken even if the write
    /// fails, since it may still have committed.
    async fn settle(&self, all: &mut [Value], index: usize) -> Result<(), Status> {
        let context = Context::internal(CHECK);
        let now = time::format(context.now);
        let mut settled = all[index].clone();
        custom::settle(&mut settled, all, &now);
        if settled["status"] == all[index]["status"] {
            return Ok(());
        }
        all[index] = settled;
        let mut change = |definition: &mut Value| {
            custom::settle(definition, all, &now);
            Ok(())
        };
        let name = meta::name(&all[index]);
        all[index] = self.objects.update(&context, &self.kind, "", name, "status", &mut change).await?.value();
        Ok(())
    }
}

#[async_trait]
impl BootstrapController for Definitions {
    fn check(&self) -> &'static str {
        CHECK
    }

    fn interval(&self) -> Duration {
        Duration::from_millis(200)
    }

    fn watched_kind(&self) -> Option<&Kind> {
        Some(&self.kind)
    }

    fn blocks_readiness(&self) -> bool {
        false
    }

    async fn run(&self) -> Result<(), Status> {
        let reader = self.objects.reader();
        let edition = reader.edition(&self.kind);
        if self.done.load(Ordering::Relaxed) == edition {
            return Ok(());
        }
        // The oldest CRD gets a name, so that a replica that has not seen the newer one yet decides the same way.
        let mut stored = reader.list(&self.kind, None);
        stored.sort_by_key(|stored| stored.revision);
        let mut all: Vec<Value> = stored.iter().map(|stored| stored.value()).collect();
        self.finalize(&all);
        let mut outcome = Ok(());
        for index in 0..all.len() {
            outcome = outcome.and(unless_gone(self.settle(&mut all, index).await));
        }
        outcome.inspect(|()| self.done.store(edition, Ordering::Relaxed))
    }
}
