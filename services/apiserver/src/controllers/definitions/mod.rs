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
use super::{BootstrapController, Surroundings};
use crate::contract::{Context, Objects};
use crate::error::Error;
use finalizer::Finalizer;

const CHECK: &str = "poststarthook/start-apiextensions-controllers";

/// The duty.
pub(crate) struct Definitions {
    objects: Arc<dyn Objects>,
    kind: Arc<Kind>,
    /// The edition of the definitions at which nothing was left to do.
    done: AtomicU64,
    /// A task for each terminating definition, by its uid: one that is slow or stuck holds up nothing else.
    finalizers: Mutex<HashMap<String, AbortOnDropHandle<()>>>,
}

impl Definitions {
    /// Keeps definitions up.
    pub(crate) fn new(around: &Surroundings) -> Result<Self, Error> {
        let kind = around.kind("apiextensions.k8s.io", "customresourcedefinitions")?;
        Ok(Self { objects: around.objects.clone(), kind, done: AtomicU64::new(u64::MAX), finalizers: Mutex::default() })
    }

    /// Has a finalizer run for each definition that waits for one, and for no other.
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

    /// Brings the status of one of `all` up to date, there and in the store. Those behind it find its names taken even if the
    /// write fails: it may have happened all the same.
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

    fn rhythm(&self) -> Duration {
        Duration::from_millis(200)
    }

    fn follows(&self) -> Option<&Kind> {
        Some(&self.kind)
    }

    fn holds_readiness(&self) -> bool {
        false
    }

    async fn run(&self) -> Result<(), Status> {
        let reader = self.objects.reader();
        let edition = reader.edition(&self.kind);
        if self.done.load(Ordering::Relaxed) == edition {
            return Ok(());
        }
        // Who asked first gets a name, so that a replica that has not seen the second yet decides alike.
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
