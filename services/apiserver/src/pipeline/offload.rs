//! Runs writes within the memory budget, and costly ones on their own threads.
//!
//! Decoding, validation and CEL do not yield, so on an I/O thread they would delay all its connections, `/livez`
//! included. Other small writes stay on the I/O thread, because switching threads would cost more than the work itself.

use std::panic::resume_unwind;
use std::sync::{Arc, LazyLock};

use tokio::runtime::{Builder, Runtime};
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument as _;
use trireme_kinds::Kind;
use trireme_machinery::status::Status;
use trireme_service::tasks;

use super::ApiResponse;
use super::engine::Engine;
use super::memory::{MEDIUM_BYTES, Reservation};
use crate::input::measure::weigh_write;
use crate::types::{Context, Request, RequestInfo, Stored};

/// The size above which even measuring a body or an object is costly.
const LARGE_OBJECT_BYTES: usize = 64 << 10;

/// The groups whose objects are compiled or expanded when they are validated.
const COSTLY_GROUPS: [&str; 3] = ["apiextensions.k8s.io", "admissionregistration.k8s.io", "rbac.authorization.k8s.io"];

/// A pool of one thread per core.
type Workers = LazyLock<std::io::Result<Runtime>>;

static COSTLY_WRITES: Workers = LazyLock::new(|| start_workers("costly-writes"));
/// Separate, so that a burst of large writes does not delay ordinary custom resources.
static LARGE_WRITES: Workers = LazyLock::new(|| start_workers("large-writes"));

fn start_workers(name: &str) -> std::io::Result<Runtime> {
    Builder::new_multi_thread().thread_name(name).enable_all().build()
}

impl Engine {
    /// Like [`Self::dispatch`], after a write is checked against the limits and its memory is reserved.
    pub(super) async fn dispatch_within_limits(
        &self,
        context: &Arc<Context>,
        request: &Request,
    ) -> Result<ApiResponse, Status> {
        let info = &request.info;
        let is_write = matches!(info.verb.as_str(), "create" | "update" | "patch" | "delete" | "deletecollection");
        let (workers, reservation) =
            if info.is_resource && is_write { self.place(request).await? } else { (None, None) };
        match workers {
            Some(workers) => self.dispatch_on_worker(workers, reservation, context, request).await,
            None => self.dispatch(context, request).await,
        }
    }

    /// Reserves a write's memory, and chooses its workers unless it can stay on this thread. All waiting happens here,
    /// where no other write can delay the timeouts.
    async fn place(&self, request: &Request) -> Result<(Option<&'static Workers>, Reservation), Status> {
        let (kinds, info) = (self.kinds(), &request.info);
        let kind = kinds.by_resource(&info.group, &info.version, &info.resource);
        // A small patch costs as much as the object that it changes.
        let stored = kind.as_ref().and_then(|kind| self.stored_target(kind, info));
        let is_large =
            request.body.len().max(stored.as_ref().map_or(0, |stored| stored.body.len())) > LARGE_OBJECT_BYTES;
        let bytes = if is_large {
            let (turn, request) = (self.memory.turn_to_measure().await?, request.clone());
            let weigh = move || {
                let _turn = turn;
                weigh_write(&kinds, &request, stored.as_deref())
            };
            tasks::blocking(weigh).await.map_err(|error| Status::internal(error.to_string()))??
        } else {
            weigh_write(&kinds, request, stored.as_deref())?
        };
        let workers = if is_large || bytes > MEDIUM_BYTES {
            Some(&LARGE_WRITES)
        } else {
            kind.is_some_and(|kind| self.is_costly(&kind, info)).then_some(&COSTLY_WRITES)
        };
        Ok((workers, self.memory.reserve(bytes).await?))
    }

    /// The cached object that a request names.
    fn stored_target(&self, kind: &Kind, info: &RequestInfo) -> Option<Arc<Stored>> {
        if info.name.is_empty() {
            return None;
        }
        let namespace = if kind.namespaced { info.namespace.as_str() } else { "" };
        self.cache.get(&kind.storage, &self.key(kind, namespace, &info.name))
    }

    /// Whether validation or admission may take long for a small object. CEL can take quadratic time, and a change of a
    /// Namespace's labels checks its Pods.
    fn is_costly(&self, kind: &Kind, info: &RequestInfo) -> bool {
        let is_validated = !info.verb.starts_with("delete");
        let is_namespace_change = kind.storage == "namespaces" && !info.name.is_empty();
        (is_validated && (kind.custom.is_some() || COSTLY_GROUPS.contains(&&*kind.group) || is_namespace_change))
            || self.components().is_ok_and(|components| components.admission.is_costly(&kind.plural))
    }

    /// Dispatches on a worker thread. Dropping the future cancels the work, and a panic propagates.
    async fn dispatch_on_worker(
        &self,
        workers: &Workers,
        reservation: Reservation,
        context: &Arc<Context>,
        request: &Request,
    ) -> Result<ApiResponse, Status> {
        let workers =
            workers.as_ref().map_err(|error| Status::internal(format!("failed to start threads: {error}")))?;
        let (engine, context, request) = (self.clone(), context.clone(), request.clone());
        // The task holds the reservation, because it keeps running until its next await if it is cancelled.
        let work = async move {
            let _reservation = reservation;
            engine.dispatch(&context, &request).await
        };
        metrics::counter!("apiserver_offloaded_writes_total").increment(1);
        match AbortOnDropHandle::new(workers.spawn(work.in_current_span())).await {
            Ok(outcome) => outcome,
            Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
            Err(error) => Err(Status::internal(error.to_string())),
        }
    }
}
