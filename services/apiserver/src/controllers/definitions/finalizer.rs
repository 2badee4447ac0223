//! Deletes the objects of a terminating CustomResourceDefinition and then removes its finalizer. The `Terminating`
//! condition reports progress, as with upstream's `CRDFinalizer`.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use trireme_kinds::{CLEANUP_FINALIZER, Kind, custom};
use trireme_machinery::status::Status;
use trireme_machinery::{conditions, meta, time};
use trireme_service::Backoff;

use super::CHECK_NAME;
use crate::controllers::ensure::ignore_not_found;
use crate::types::{Context, Objects, Stored};

/// The initial delay between checks while objects remain. It doubles up to the maximum.
const INITIAL_BACKOFF: Duration = Duration::from_millis(20);
const MAX_BACKOFF: Duration = Duration::from_secs(5);

/// Finalizes one CRD.
pub(super) struct Finalizer {
    objects: Arc<dyn Objects>,
    definitions: Arc<Kind>,
    name: String,
    uid: String,
}

/// The progress of finalization.
enum Progress {
    Deleting,
    Failed(String),
    Done { reason: &'static str, message: &'static str },
}

impl Finalizer {
    pub(super) fn new(objects: Arc<dyn Objects>, definitions: Arc<Kind>, definition: &Value) -> Self {
        Self { objects, definitions, name: meta::name(definition).to_owned(), uid: meta::uid(definition).to_owned() }
    }

    /// Runs until dropped, which happens when the CRD no longer needs finalizing.
    pub(super) async fn run(self) {
        let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF);
        loop {
            let pass = async { self.report(&self.delete_instances().await?).await };
            if let Err(error) = ignore_not_found(pass.await) {
                tracing::warn!(definition = self.name, %error, "failed to finalize a CustomResourceDefinition");
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    async fn delete_instances(&self) -> Result<Progress, Status> {
        let definition = self.definition().await?;
        if !custom::is_established(&definition) {
            return Ok(Progress::Done { reason: "NeverEstablished", message: "resource was never established" });
        }
        let Some(defined) = custom::define(&definition) else {
            let message = "instances overlap with built-in resources in storage";
            return Ok(Progress::Done { reason: "OverlappingBuiltInResource", message });
        };
        let remaining = match self.objects.list(&defined.stored, "").await {
            Ok(remaining) => remaining,
            Err(error) => return Ok(Progress::Failed(format!("could not list instances: {}", error.message))),
        };
        if remaining.is_empty() {
            return Ok(Progress::Done { reason: "InstanceDeletionCompleted", message: "removed all instances" });
        }
        // Another replica may have finished before the list was taken, and these objects may belong to a new CRD.
        self.definition().await?;
        Ok(match self.delete(&defined.stored, &remaining).await {
            Ok(()) => Progress::Deleting,
            Err(error) => Progress::Failed(format!("could not issue all deletes: {}", error.message)),
        })
    }

    /// Tries all deletions, then reports the first failure.
    async fn delete(&self, kind: &Arc<Kind>, objects: &[Arc<Stored>]) -> Result<(), Status> {
        let mut outcome = Ok(());
        for object in objects.iter().filter(|object| !object.is_deleting()) {
            let (context, options) = (Context::internal(CHECK_NAME), json!({"preconditions": {"uid": object.uid}}));
            let deleted = self.objects.delete(&context, kind, &object.namespace, &object.name, &options).await;
            outcome = outcome.and(ignore_not_found(deleted));
        }
        outcome
    }

    /// Writes the condition. The final one also removes the finalizer.
    async fn report(&self, progress: &Progress) -> Result<(), Status> {
        let (terminating, reason, message) = match progress {
            Progress::Deleting => (true, "InstanceDeletionInProgress", "CustomResource deletion is in progress"),
            Progress::Failed(error) => (true, "InstanceDeletionFailed", error.as_str()),
            Progress::Done { reason, message } => (false, *reason, *message),
        };
        let context = Context::internal(CHECK_NAME);
        let mut change = |definition: &mut Value| {
            self.check_uid(definition)?;
            conditions::set(definition, "Terminating", terminating, reason, message, &time::format(context.now));
            if !terminating {
                meta::remove_finalizer(definition, CLEANUP_FINALIZER);
            }
            Ok(())
        };
        self.objects.update(&context, &self.definitions, "", &self.name, "status", &mut change).await.map(drop)
    }

    /// Returns the current CRD.
    async fn definition(&self) -> Result<Value, Status> {
        let definition = self.objects.get(&self.definitions, "", &self.name).await?.value();
        self.check_uid(&definition).map(|()| definition)
    }

    /// Reports the CRD as not found if another one has taken its name.
    fn check_uid(&self, definition: &Value) -> Result<(), Status> {
        if meta::uid(definition) == self.uid {
            return Ok(());
        }
        Err(Status::not_found(&self.definitions.group_resource(), &self.name))
    }
}
